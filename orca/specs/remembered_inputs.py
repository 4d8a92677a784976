"""What a project remembers after a deploy, and what the deploy says about it. No I/O."""

import posixpath
from collections.abc import Collection, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from orca.errors import NotFoundError
from orca.model.ids import ProjectName
from orca.model.sources.variables import DEFAULT_FILE, ProjectVariables, literal, with_lines_by_hand
from orca.specs.replaced_inputs import Comparison, is_first_checkout
from orca.specs.stored_variables import VariableSources

OPTIONS: Final = ("file", "profile", "env-file")
_NAMES_SHOWN: Final = 20
_SENDERS_MAX: Final = 8


def to_store(sources: VariableSources, comparisons: Sequence[Comparison]) -> ProjectVariables:
    """Return what the project keeps after a load. Files that only another commit or profile reads are left alone."""
    stored = sources.stored
    files = dict(stored.files)
    for key in (*sources.untracked_lines, *sources.tracked_lines):
        by_hand = [line for line in files.pop(key, ()) if line.by_hand]
        if by_hand or key in sources.untracked_lines:
            files[key] = with_lines_by_hand(sources.untracked_lines.get(key, ()), by_hand)

    now_tracked = sources.tracked_files.keys() | sources.tracked_lines.keys()
    contents = {key: file for key, file in stored.contents.items() if key not in now_tracked}
    contents |= sources.untracked_files
    environment = {**sources.inherited, **sources.used_shell()}
    tracked = {key: values for key, values in stored.tracked.items() if key not in sources.defined}

    identity = sources.checkout.identity
    senders = dict(stored.senders)
    for comparison in comparisons:
        earlier = senders.pop(comparison.key, ())
        if comparison.is_kept:
            senders[comparison.key] = _with_sender(() if comparison.is_changed else earlier, identity)

    first_checkout = stored.first_checkout
    if not first_checkout and (is_first_checkout(sources) or sources.untracked_lines or sources.untracked_files):
        first_checkout = identity
    return ProjectVariables(
        environment=environment,
        files=files,
        variable_files=sources.variable_files,
        is_complete=True,
        contents=contents,
        choices=sources.choices,
        tracked=tracked | sources.tracked_lines,
        senders=senders,
        first_checkout=first_checkout,
    )


def _with_sender(senders: tuple[str, ...], identity: str) -> tuple[str, ...]:
    """Add a checkout. The one that has made the last change stays, however many fresh CI runners come after it."""
    if identity in senders:
        return senders
    return (*senders[:1], *senders[1:][2 - _SENDERS_MAX :], identity)


def forget(stored: ProjectVariables, names: Collection[str], project: ProjectName) -> ProjectVariables:
    """Return `stored` without the `OPTIONS` and files in `names`. Raises NotFoundError for an unknown name."""
    if "file" in names:
        stored = replace(stored, choices=replace(stored.choices, files=(), directory="."))
    if "profile" in names:
        stored = replace(stored, choices=replace(stored.choices, profiles=()))
    if "env-file" in names:
        stored = replace(stored, variable_files=(DEFAULT_FILE,))

    keys = {posixpath.normpath(name) for name in names if name not in OPTIONS}
    known = stored.files.keys() | stored.contents.keys()
    if keys - known:
        raise NotFoundError(
            f"{project} remembers no file {listed(sorted(keys - known))}",
            hint=f"--forget takes one of {listed([*OPTIONS, *sorted(known)])}",
        )
    files = dict(stored.files)
    for key in sorted(keys & files.keys()):
        if by_hand := tuple(line for line in files.pop(key) if line.by_hand):
            files[key] = by_hand
    return replace(
        stored,
        files=files,
        contents={key: file for key, file in stored.contents.items() if key not in keys},
        senders={key: senders for key, senders in stored.senders.items() if key not in keys},
    )


def options_of(stored: ProjectVariables) -> list[str]:
    """Return the remembered options, as they are written on a command line."""
    options = [
        f"-f {posixpath.normpath(posixpath.join(stored.choices.directory, key))}" for key in stored.choices.files
    ]
    options += [f"--profile {name}" for name in stored.choices.profiles]
    if stored.variable_files != (DEFAULT_FILE,):
        options += [f"--env-file {key}" for key in stored.variable_files]
    return options


def notices(sources: VariableSources, kept: ProjectVariables, project: ProjectName) -> Iterator[str]:
    """Yield what a user cannot tell from the checkout and the command line. No notice has a value in it."""
    see = f"see `orca secrets ls --project {project}`"
    options = [option for option in options_of(kept) if option.partition(" ")[0] in sources.borrowed_options]
    if options:
        yield f"using the options that {project} remembers: {' '.join(options)}"

    inherited = (sources.asked & sources.inherited.keys()) - sources.shell.keys()
    if borrowed := [*sources.borrowed, *sorted(inherited)]:
        yield f"using what {project} has stored, because it is not here: {listed(borrowed)}; {see}"

    if dropped := [option for option in options_of(sources.stored) if option not in options_of(kept)]:
        yield f"{project} no longer uses {' '.join(dropped)}"

    for key, templates in sources.defined.items():
        hidden = {
            line.name for line in sources.by_hand(key) if templates.get(line.name, line.template) != line.template
        }
        if hidden:
            option = "--env" if key in sources.variable_files else f"--env-file {key}"
            yield (
                f"values set by hand hide those of {key}: {listed(sorted(hidden))}; "
                f"to use the file's, run `orca secrets rm {project}/{min(hidden)} {option}`"
            )

    by_hand = sources.project_values()
    names = sorted(name for name in sources.asked & by_hand.keys() if name in sources.shell)
    if names := [name for name in names if literal(sources.shell[name]) != by_hand[name].template]:
        yield f"values set by hand hide those of the shell: {listed(names)}; {see}"

    for key, values in sources.tracked_lines.items():
        edited = {name for name, value in values.items() if value.deployed != value.committed}
        if edited := edited - {line.name for line in sources.by_hand(key)}:
            yield (
                f"git tracks {key}, so its uncommitted edits are not remembered: {listed(sorted(edited))}; "
                "commit them, or store those that are secret with `orca secrets set NAME --env`"
            )


def listed(names: Sequence[str]) -> str:
    """Join the first of `names`, and count the others."""
    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    return ", ".join(names[:_NAMES_SHOWN]) + more
