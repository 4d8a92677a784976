"""Read the request of a deploy or a plan: JSON, or a service file that comes without its directory.

Such a file means what it means to `orca deploy`, or is rejected. It can depend on the deployed services of its project,
and gets the variables that the project has stored.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec
import trio

from node.api.permissions import DEPLOYER
from node.api.query_param_types import SpecsQuery
from node.api.routing import JSON, JSON_BYTES_MAX, Call, NoBody, check_content_type, decode_json
from orca.errors import UNREADABLE, InvalidRequestError
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import BlobDigest, ProjectName, project_name_problem
from orca.model.sources.variables import ProjectVariables, VariablesReply
from orca.model.spec.service import ServiceSpec

if TYPE_CHECKING:
    from orca.specs.reader_types import FileReading
    from orca.specs.text_loader import LoadedFile

TOML: Final = "application/toml"
YAML: Final = "application/yaml"
ANY_FORMAT: Final = "application/octet-stream"
"""Not `text/plain`, which a browser lets another site send without asking this node first."""
SPECS_MEDIA: Final = (JSON, TOML, YAML, ANY_FORMAT)


class SentDeploy(NamedTuple):
    """A request, the `blobs` that its file embeds, and the `warnings` about that file."""

    request: DeployRequest
    blobs: dict[BlobDigest, bytes]
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True)
class DeployRequestReader:
    """The parsers are imported lazily, because they take 2.5 MB that most nodes never need."""

    project_specs: Callable[[ProjectName], Sequence[ServiceSpec]]
    stored_variables: Callable[[Call[Any, Any], ProjectName], Awaitable[VariablesReply]]

    async def read(self, call: Call[SpecsQuery, NoBody]) -> SentDeploy:
        """Return the body with the options of the query. Raises OrcaError."""
        query = call.query
        if query.project_name is not None and (problem := project_name_problem(query.project_name)):
            raise InvalidRequestError(problem)

        media = check_content_type(call.request, SPECS_MEDIA)
        if media == JSON and query.project is not None:
            raise InvalidRequestError(
                "query parameter 'project' applies only to TOML and YAML; in JSON each spec names its project"
            )
        content = await call.request.read(JSON_BYTES_MAX)
        if media == ANY_FORMAT:
            media = await trio.to_thread.run_sync(_detect_media, content)

        if media == JSON:
            request = await decode_json(content, DeployRequest)
            sent = SentDeploy(await call.with_bound_id(request, content), {})
        else:
            sent = _to_deploy(await self._load(call, content, media))
        _check_project(sent.request.specs, query.project_name)
        return sent._replace(request=_with_options(sent.request, query))

    async def _load(self, call: Call[SpecsQuery, NoBody], content: bytes, media: str) -> LoadedFile:
        from orca.specs.text_loader import validate_readings

        # Only the file can say which project's variables it needs, so it may have to be read twice.
        read = partial(_read_file, content, media, call.query)
        reading = await trio.to_thread.run_sync(read, ProjectVariables())
        if reading.names is not None:
            stored = await self._variables_for(call, reading.names.project)
            if stored != ProjectVariables():
                reading = await trio.to_thread.run_sync(read, stored)

        # An error may list these services, so they must be ones that the caller can see.
        projects = sorted({service.spec.project for service in reading.services})
        deployed: list[ServiceSpec] = []
        for project in filter(call.caller.can_access, projects):
            deployed += self.project_specs(project)
        return await trio.to_thread.run_sync(validate_readings, [reading], deployed)

    async def _variables_for(self, call: Call[SpecsQuery, NoBody], project: ProjectName) -> ProjectVariables:
        """A file can put a value anywhere in its plan, so only a caller who may read the values gets them."""
        if not call.caller.has_role(DEPLOYER) or not call.caller.can_access(project):
            return ProjectVariables()
        return (await self.stored_variables(call, project)).variables


def _detect_media(content: bytes) -> str:
    from orca.specs.text_loader import kind_of

    with suppress(*UNREADABLE):
        if "specs" in msgspec.json.decode(content, type=dict[str, msgspec.Raw]):  # Compose can be JSON too
            return JSON
    return TOML if kind_of(content.decode("utf-8-sig", errors="replace")) == "toml" else YAML


def _read_file(content: bytes, media: str, query: SpecsQuery, stored: ProjectVariables) -> FileReading:
    from orca.specs.compose_project_name import NAME_VARIABLE, NameSources
    from orca.specs.error_collector import Findings
    from orca.specs.reader_types import Context, FileAccess
    from orca.specs.stored_variables import remembered_values
    from orca.specs.text_loader import read_sources

    filename = "service.toml" if media == TOML else "compose.yaml"
    variables = remembered_values(stored)
    variables.pop(NAME_VARIABLE, None)  # it would lead away from the project whose variables these are
    context = Context(
        findings=Findings(filename, requires_variables=True),
        files=FileAccess(None),
        project=query.project_name or query.project,
        environment=variables,
        profiles=frozenset(stored.choices.profiles),
    )
    names = NameSources(forced=query.project_name or "", default=query.project or "")
    return read_sources([(filename, content)], context, names if media == YAML else NameSources())


def _to_deploy(loaded: LoadedFile) -> SentDeploy:

    if loaded.builds:
        raise InvalidRequestError(
            "the file builds images, but the request does not include their build contexts",
            hint="use `orca deploy`, or build with POST /v1/builds first and reference the image in the file",
        )
    request = DeployRequest(
        specs=loaded.specs,
        secrets=loaded.secrets,
        has_secret_values=True,
        keep=loaded.disabled,
        credentials=loaded.credentials,
    )
    return SentDeploy(request, loaded.blobs, tuple(map(str, loaded.ignored)))


def _check_project(specs: Sequence[ServiceSpec], chosen: ProjectName | None) -> None:
    """Whoever has chosen `staging` must not change production, whatever the file says."""
    for spec in specs:
        if chosen not in {None, spec.project}:
            raise InvalidRequestError(
                f"the file puts {spec.name[:80]} in project {spec.project[:80]}, but project {chosen} was chosen",
                hint=f"change each `project` in the file to {chosen}",
            )


def _with_options(request: DeployRequest, query: SpecsQuery) -> DeployRequest:
    return msgspec.structs.replace(
        request,
        prune=query.prune or request.prune,
        keep_images=query.keep_images or request.keep_images,
        ticket=query.ticket or request.ticket,
        plan=query.plan or request.plan,
        accepts_harm=query.accepts_harm or request.accepts_harm,
    )
