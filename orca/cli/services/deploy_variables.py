"""Fetch what the projects of a deploy remember, and add to the deploy what they will remember and what it replaces."""

from collections import defaultdict
from collections.abc import Sequence

import msgspec
import trio
from msgspec.structs import replace

from orca.cli.services.service_files import LoadedInput
from orca.client import NodeClient
from orca.commands.deploy import DeployInput
from orca.errors import ForbiddenError, InvalidRequestError, OrcaError, PayloadTooLargeError
from orca.model.deploys.harm import Harm, HarmKind
from orca.model.ids import ProjectName
from orca.model.sources.variables import ProjectVariables, VariablesReply
from orca.model.units import format_bytes
from orca.specs.remembered_inputs import forget, listed, notices, to_store
from orca.specs.replaced_inputs import Comparison, compare, lost_values
from orca.specs.stored_variables import VariableSources


class StoredVariables:
    """What each project has stored, fetched when the loader first asks, and without the names of `--forget`."""

    def __init__(self, client: NodeClient, forgotten: Sequence[str] = ()) -> None:
        self._client = client
        self._forgotten = forgotten
        self.replies: dict[ProjectName, VariablesReply] = {}
        self._failure: OrcaError | None = None

    def of(self, project: ProjectName) -> VariablesReply:
        """Return what `project` has stored. Call it from the loader's thread."""
        if project not in self.replies:
            self.replies[project] = trio.from_thread.run(self._fetch, project)
        reply = self.replies[project]
        variables = reply.variables if self._failure else forget(reply.variables, self._forgotten, project)
        if reply.is_masked:
            files = tuple(key for key in variables.choices.files if key not in variables.contents)
            variables = ProjectVariables(choices=replace(variables.choices, files=files))
        return replace(reply, variables=variables)

    async def _fetch(self, project: ProjectName) -> VariablesReply:
        try:
            return await self._client.about_sources.variables(project)
        except ForbiddenError:  # a preview that this token is about to create
            return VariablesReply()
        except OrcaError as error:
            self._failure = error  # problems in the files are reported even without a cluster
            return VariablesReply()

    def complete(self, loaded: LoadedInput) -> DeployInput:
        """Return the deploy with what to store, its warnings and its harms.

        Raises the error of a failed fetch, or PayloadTooLargeError.
        """
        if self._failure is not None:
            raise self._failure  # the deploy could otherwise have blanks in place of the stored values
        if self._forgotten and not loaded.variables:
            raise InvalidRequestError("--forget applies only to Compose files, and not to standard input")

        loads: defaultdict[ProjectName, list[VariableSources]] = defaultdict(list)
        for project, sources in loaded.variables:
            loads[project].append(sources)
        given = loaded.given
        for project, own in loads.items():
            given = _with_project(given, project, own, self.replies.get(project, VariablesReply()))
        return given


def _with_project(
    given: DeployInput, project: ProjectName, loads: Sequence[VariableSources], reply: VariablesReply
) -> DeployInput:
    """Add to `given` what follows from the `loads` of one project. It has several if its files are not merged."""
    if reply.is_masked and (reply.variables.names() or reply.variables.contents):
        warning = f"the stored variables and files of {project} are left out, because only a deployer may read them"
        return replace(given, warnings=(*given.warnings, warning))

    warnings: list[str] = []
    harms: list[str] = []
    kept = None
    for sources in loads:
        if len(loads) > 1:  # `-f` cannot express such a deploy
            sources.choices = replace(sources.stored.choices, profiles=sources.choices.profiles)
        comparisons = compare(sources, reply.secret_digests)
        own = to_store(sources, comparisons)
        kept = own if kept is None else _joined(kept, own, sources.stored)
        warnings += notices(sources, own, project)
        harms += [_describe(found) for found in (*comparisons, *lost_values(sources)) if found.harm]
    assert kept is not None, "a project has a load"

    _check_size(project, kept, reply.bytes_max)
    found = (Harm(kind=HarmKind.STORED_VALUES, project=project, text=text) for text in dict.fromkeys(harms))
    return replace(
        given,
        variables=given.variables if reply.is_masked else {**given.variables, project: kept},
        warnings=(*given.warnings, *dict.fromkeys(warnings)),
        harms=(*given.harms, *found),
    )


def _describe(comparison: Comparison) -> str:
    return f"{comparison.harm} ({listed(comparison.names)})" if comparison.names else comparison.harm


def _joined(first: ProjectVariables, second: ProjectVariables, stored: ProjectVariables) -> ProjectVariables:
    """Add to `first` what the `second` load of the same project has changed of what was `stored`."""
    tables = {}
    for name in ("environment", "files", "contents", "tracked", "senders"):
        before = getattr(stored, name)
        changed = {key: value for key, value in getattr(second, name).items() if before.get(key) != value}
        tables[name] = getattr(first, name) | changed
    return replace(first, **tables)


def _check_size(project: ProjectName, kept: ProjectVariables, bytes_max: int) -> None:
    """Raise PayloadTooLargeError. A deploy that went ahead would leave the next push with stale values, or none."""
    size = len(msgspec.json.encode(kept))
    if size <= bytes_max:
        return
    sizes = {key: len(file.content) for key, file in kept.contents.items()}
    largest = [f"{key} ({format_bytes(sizes[key])})" for key in sorted(sizes, key=sizes.__getitem__, reverse=True)[:3]]
    raise PayloadTooLargeError(
        f"the variables and untracked files of {project} take {format_bytes(size)} as stored, and a project can "
        f"remember {format_bytes(bytes_max)}; nothing was changed",
        hint=f"the largest are {', '.join(largest or kept.files) or 'from the shell'}; commit a file that is not "
        "secret, mount its directory instead, or drop one that is no longer used with --forget FILE",
    )
