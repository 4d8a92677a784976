"""Stop a push or a webhook from resetting values that a project got from variables which it has not stored.

A project of an earlier release has stored none. Which of its settings depend on a variable is found by trying: the
files are loaded again with another value for it. If such a setting would change, its present value may have come from
a `.env` or a shell that the commit knows nothing about.
"""

from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from orca.cli.services.service_files import LoadedInput
from orca.client import NodeClient
from orca.errors import ConflictError, OrcaError
from orca.model.ids import ProjectName, ServiceId
from orca.model.spec.service import ServiceSpec
from orca.specs.stored_variables import VariableSources

_Setting = tuple[Any, ...]
"""A service, and then the keys that lead to one value in its spec."""
_PROBE: Final = "7"
"""It is valid as a port, a count and a tag, and in any text."""
_PROBES_MAX: Final = 300


async def check_nothing_is_reset(
    client: NodeClient,
    project: ProjectName,
    from_git: Collection[ServiceId],
    loaded: LoadedInput,
    deployed_specs: Sequence[ServiceSpec],
    load_with: Callable[[Mapping[str, str]], Awaitable[LoadedInput]],
) -> None:
    """Raise ConflictError if the deploy would blank or reset such values.

    `deployed_specs` are those of `loaded` with the project's own directories. `load_with` adds variables to a load.
    """
    sources = dict(loaded.variables).get(project)
    if sources is None or sources.stored.is_complete:
        return
    names = {view.id for view in (await client.services()).services} & {spec.id for spec in deployed_specs}
    running = _settings([(await client.service(service)).spec for service in sorted(names)])
    wanted = _settings(deployed_specs)

    # What only commits have deployed had no other values than theirs. A note can be mistaken for that of a commit,
    # though, so no value of such a service may become blank either.
    changed = {setting for setting, value in running.items() if value != "" and wanted.get(setting) != value}
    changed = {setting for setting in changed if setting[0] not in from_git or wanted.get(setting) == ""}
    lost = set(_from_env_files(sources, changed, wanted))

    given = sources.stored.names().keys() | {"COMPOSE_PROJECT_NAME"}
    before = _settings(loaded.given.specs)
    has_blank_arguments = not names.issubset(from_git) and bool(_blank_build_arguments(loaded))
    for name in sorted(sources.asked - given)[:_PROBES_MAX] if changed or has_blank_arguments else ():
        try:
            probed = await load_with({name: _PROBE})
        except OrcaError:  # so it is not used only as text, and it could be behind any other setting
            if any(setting[1] != "env" and setting[1:3] != ("source", "image") for setting in changed & before.keys()):
                lost.add(name)
            continue
        after = _settings(probed.given.specs)
        if any(before.get(setting) != after.get(setting) for setting in changed):
            lost.add(name)
        if has_blank_arguments and _blank_build_arguments(loaded) - _blank_build_arguments(probed):
            lost.add(name)

    if lost:
        raise ConflictError(
            f"this commit would blank or reset what {project} got from variables that it has not stored: "
            f"{', '.join(sorted(lost))}; nothing was changed. Run `orca deploy` once where its .env is, or store them "
            f"with `orca secrets import .env --env --project {project}`"
        )


def _from_env_files(sources: VariableSources, changed: set[_Setting], wanted: Mapping[_Setting, Any]) -> Iterator[str]:
    """Yield the changed variables of containers that an env file may have given another value than its commit does."""
    files = [key for key in sources.of_services if key not in sources.stored.files]
    committed = {name for key in files for name in sources.defined.get(key, ())}
    for setting in changed if files else ():
        if setting[1] == "env" and (setting[2] in committed or setting not in wanted):
            yield setting[2]


def _blank_build_arguments(loaded: LoadedInput) -> set[tuple[str, str]]:
    """The cluster does not know the arguments of an image, so only a blank one is evidence."""
    return {(build.image, name) for build in loaded.given.builds for name, value in build.args.items() if not value}


def _settings(specs: Sequence[ServiceSpec]) -> dict[_Setting, Any]:
    found: dict[_Setting, Any] = {}

    def add(setting: _Setting, value: Any) -> None:
        if isinstance(value, dict):
            for key, inner in value.items():
                add((*setting, key), inner)
        elif isinstance(value, list | tuple):
            for index, inner in enumerate(value):
                add((*setting, index), inner)
        else:
            found[setting] = value

    for spec in specs:
        add((spec.id,), msgspec.to_builtins(spec))
    return found
