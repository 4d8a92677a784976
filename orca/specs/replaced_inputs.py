"""Compare the inputs of a deploy with those that its project has stored, and tell an edit from a slip. No I/O.

The project knows which checkouts hold each stored input as it is. A change that comes from one of them is its user's
own edit. From anywhere else it needs consent: from a clone, a commit, or a checkout whose copy is out of date.
"""

import hashlib
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from orca.model.sources.variables import TrackedValue, literal
from orca.specs.stored_variables import VariableSources, digest_of, looks_secret, templates_of


class Comparison(NamedTuple):
    """One input of a deploy: a file, or `$NAME` from the shell. `is_kept` means that the project has it afterwards.

    `harm` says what the change does to the project, if it needs consent, and `names` are the variables concerned.
    """

    key: str
    is_changed: bool
    is_kept: bool = True
    harm: str = ""
    names: tuple[str, ...] = ()


def compare(sources: VariableSources, secret_digests: Mapping[str, str]) -> list[Comparison]:
    """Compare every input that the project remembers, or will. `secret_digests` are those of its secrets."""
    found = [
        *(_compare_env_file(sources, key) for key in (*sources.untracked_lines, *sources.tracked_lines)),
        *(_compare_file(sources, key) for key in (*sources.untracked_files, *sources.tracked_files)),
        *_compare_secrets(sources, secret_digests),
        *_compare_shell(sources),
    ]
    # An env file that is also mounted is judged by its values, which come first.
    by_key: dict[str, Comparison] = {}
    for comparison in found:
        by_key.setdefault(comparison.key, comparison)
    return [_excused(sources, comparison) for comparison in by_key.values()]


def _excused(sources: VariableSources, comparison: Comparison) -> Comparison:
    """Remove the harm from what has not changed, from an own edit, and from a file that `--env-file` has named."""
    identity = sources.checkout.identity
    is_own = bool(identity) and identity in sources.stored.senders.get(comparison.key, ())
    is_named = sources.has_env_option and comparison.key in sources.variable_files
    if is_own or is_named or not comparison.is_changed:
        return comparison._replace(harm="")
    return comparison


def is_first_checkout(sources: VariableSources) -> bool:
    """Return whether this checkout has set the project up, or is doing so now."""
    stored = sources.stored
    if stored.first_checkout:
        return stored.first_checkout == sources.checkout.identity
    # Release 0.6.0 has recorded no checkout, so its env files are the only evidence.
    for key, lines in sources.untracked_lines.items():
        if lines and templates_of(lines) == templates_of(stored.remembered_lines(key)):
            return True
    return not stored.is_complete


def _compare_env_file(sources: VariableSources, key: str) -> Comparison:
    stored = sources.stored
    before = templates_of(stored.remembered_lines(key))
    now = sources.defined[key]
    names = {name for name, _ in before.items() ^ now.items()}
    is_kept = key in sources.untracked_lines

    harm = ""
    if before and is_kept and key not in stored.senders:
        harm = f"replaces the stored {key}, which may be that of another checkout"  # release 0.6.0 did not record it
    elif before or key in stored.senders:
        harm = f"replaces the stored {key} with {'that of another checkout' if is_kept else 'one from git'}"
    elif is_kept and _is_unexpected(sources, key):
        names = {name for name in names if not _has_value(sources, key, name)}
        names -= {line.name for line in sources.by_hand(key)}
        harm = f"adds the untracked {key} of another checkout" if names else ""
    return Comparison(key, bool(names), is_kept, harm, tuple(sorted(names)))


def _has_value(sources: VariableSources, key: str, name: str) -> bool:
    """Return whether the project has had this value of a new env file before, from a shell or from git."""
    stored, templates = sources.stored, sources.defined[key]
    if name in stored.environment:
        return literal(stored.environment[name]) == templates[name]
    return stored.tracked.get(key, {}).get(name, TrackedValue()).deployed == digest_of(templates, name)


def _is_unexpected(sources: VariableSources, key: str) -> bool:
    """Return whether a new env file would change a project that has had its values from elsewhere.

    A file that the services newly require is no surprise, unlike one that is read merely because it is there.
    """
    stored = sources.stored
    has_values = stored.first_checkout or stored.names() or stored.tracked
    return bool(has_values) and key not in sources.required and not is_first_checkout(sources)


def _compare_file(sources: VariableSources, key: str) -> Comparison:
    before = sources.stored.contents.get(key)
    now = sources.untracked_files.get(key)
    if before is None:
        is_unexpected = key == sources.override and not is_first_checkout(sources)
        harm = f"adds the untracked {key} of another checkout" if is_unexpected else ""
        return Comparison(key, is_changed=True, harm=harm)
    if now is not None:
        harm = f"replaces the stored {key} with that of another checkout"
        return Comparison(key, is_changed=now.content != before.content, harm=harm)

    # A new file is often deployed before its first commit, and changed again in between.
    harm = f"replaces the stored {key} with one from git" if before.is_ignored or key == sources.override else ""
    return Comparison(key, is_changed=sources.tracked_files[key] != before.content, is_kept=False, harm=harm)


def _compare_secrets(sources: VariableSources, digests: Mapping[str, str]) -> Iterator[Comparison]:
    for key, (name, value) in sources.secret_files.items():
        is_changed = digests.get(name) != hashlib.sha256(value).hexdigest()
        is_kept = not sources.is_tracked(key)
        is_first_use = name not in digests or (key not in sources.stored.senders and is_first_checkout(sources))
        harm = f"replaces the secret {name} with the {key} {'of another checkout' if is_kept else 'from git'}"
        yield Comparison(key, is_changed, is_kept, "" if is_first_use else harm)


def _compare_shell(sources: VariableSources) -> Iterator[Comparison]:
    stored = sources.stored
    used = sources.used_shell()
    in_files: dict[str, str | None] = {}
    for key in sources.variable_files:
        in_files |= sources.defined.get(key, {})

    for name, value in used.items():
        harm = f"replaces the stored {name} with the value in this shell"
        if name in stored.environment:
            # A value such as an image's tag is new in each release, and CI has a fresh checkout for each.
            before = stored.environment[name]
            yield Comparison(f"${name}", value != before, harm=harm if looks_secret(name, before) else "")
        else:
            is_stored = any(_is_stored_by_another(sources, key, name) for key in sources.variable_files)
            yield Comparison(f"${name}", literal(value) != in_files.get(name), harm=harm if is_stored else "")

    for name in sorted(stored.environment.keys() - sources.inherited.keys() - used.keys()):
        is_untracked = any(name in sources.defined[key] for key in sources.untracked_lines)
        is_unasked = is_untracked and not sources.has_env_option and name not in sources.project_values()
        harm = f"replaces the stored {name} with the value in another checkout's file" if is_unasked else ""
        yield Comparison(f"${name}", literal(stored.environment[name]) != in_files.get(name), is_kept=False, harm=harm)


def _is_stored_by_another(sources: VariableSources, key: str, name: str) -> bool:
    """Return whether the value of `name` comes from a stored file that this checkout has not sent."""
    is_sender = sources.checkout.identity in sources.stored.senders.get(key, ())
    return key in sources.borrowed and name in sources.defined[key] and not is_sender


def lost_values(sources: VariableSources) -> Iterator[Comparison]:
    """Yield the harms to values that came from a tracked env file, and that the project therefore does not remember."""
    for key, before in sources.stored.tracked.items():
        if key not in sources.defined or (sources.has_env_option and key in sources.variable_files):
            continue
        provided = {line.name for line in sources.by_hand(key)}
        if key not in sources.of_services:
            provided |= sources.inherited.keys() | sources.shell.keys() | (before.keys() - sources.asked)
        at_risk = {name: value for name, value in before.items() if name not in provided}

        if key in sources.tracked_lines:
            now = sources.tracked_lines[key]
            identity = sources.checkout.identity
            names = [name for name, value in at_risk.items() if _is_reset(value, now.get(name), identity)]
            harm = f"resets values that were deployed from uncommitted edits of {key}"
        else:
            names = [name for name, value in at_risk.items() if value.deployed and key not in sources.untracked_lines]
            harm = f"lacks {key}, which git no longer has, and so unsets its values"
        if names:
            yield Comparison(key, is_changed=True, harm=harm, names=tuple(sorted(names)))


def _is_reset(before: TrackedValue, now: TrackedValue | None, identity: str) -> bool:
    """Return whether an uncommitted edit is lost, as opposed to committed or superseded."""
    now = now or TrackedValue()
    if before.deployed in {before.committed, now.deployed}:
        return False
    is_own = identity == before.editor
    is_edited_again = now.deployed != now.committed
    if before.is_credential:
        # Git has a placeholder for it. Neither a new placeholder nor `git stash` is meant for production.
        return not (is_own and is_edited_again)
    return not is_own and (is_edited_again or now.committed == before.committed)
