"""`orca deploy --adopt`: replace a project that Docker Compose runs, keeping its volumes in place."""

import os
import shlex
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import suppress
from typing import Final

import msgspec
import trio
from msgspec.structs import replace

from orca.client import NodeClient
from orca.commands.change_outcome import ChangeOutcome
from orca.commands.deploy import DeployInput, DeployOptions
from orca.commands.progress import Notice, Report
from orca.commands.remove import remove_services
from orca.errors import (
    ConflictError,
    InvalidRequestError,
    NodeUnreachableError,
    NotFoundError,
    OrcaError,
    ProposalLostError,
)
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import ServiceId, dns_label
from orca.model.projects.compose_adoption import Adoption, AdoptRequest, ComposeProjectReply
from orca.model.spec.service import MountKind, ServiceSpec
from orca.model.volumes.storage import image_volume_name, is_scratch_path, written_volumes
from orca.specs.compose_project_name import ProjectNames

Deploy = Callable[[NodeClient, DeployInput, Report, DeployOptions], Awaitable[ChangeOutcome]]
REVERT_S: Final = 600.0


class FoundProject(msgspec.Struct, frozen=True, kw_only=True):
    """A Compose project on the node's host, and the services that would replace it."""

    names: ProjectNames
    found: ComposeProjectReply
    specs: tuple[ServiceSpec, ...]

    @property
    def running(self) -> list[str]:
        """The names of its running containers."""
        return [one.name for one in self.found.containers if one.is_running]

    def unadopted(self) -> dict[str, str]:
        """Return the Docker volumes that Orca does not use yet, by the name that they get in the project."""
        mounts = [one for spec in self.specs for one in spec.mounts if one.kind is MountKind.VOLUME]
        exact = {one.source for one in mounts if one.options is not None and one.options.engine_name}
        volumes = {name if name in exact else key: name for key, name in self.found.volumes.items()}
        specs = {str(spec.name): spec for spec in self.specs}
        for container in (one for one in self.found.containers if one.number):
            service = dns_label(container.service)
            covered = {one.target: one for one in (specs[service].mounts if service in specs else ())}
            for target, name in container.volumes.items():
                mount = covered.get(target)
                if mount is None and not is_scratch_path(target) and name not in self.found.volumes.values():
                    volumes[image_volume_name(service, container.number - 1, target)] = name
                elif mount is not None and mount.kind is MountKind.VOLUME and mount.source not in exact - {name}:
                    volumes.setdefault(mount.source, name)
        return {volume: name for volume, name in volumes.items() if self.found.known.get(volume) != name}

    def warnings(self) -> Iterator[str]:
        """Say what a deploy without `--adopt` leaves behind."""
        where = f"Docker Compose project {self.names.compose} on {self.found.node}"
        exact = {one.options.engine_name for spec in self.specs for one in spec.mounts if one.options is not None}
        left = {volume: name for volume, name in self.unadopted().items() if name not in exact}
        if left:
            start, effect = "starts with empty", "takes the data over"
            if left.keys() <= self.found.known.keys():
                start, effect = "keeps its own", "would switch to that data, without what was written under Orca"
            listed = ", ".join(name[:12] if len(name) == 64 else name for name in left.values())
            yield f"{where} has data in {listed}, but Orca {start} volumes; `orca deploy --adopt` {effect}"
        if self.running:
            yield f"{where} still runs {', '.join(self.running)}; `orca deploy --adopt` replaces it"

    def check_no_second_writer(self, deployed: Collection[ServiceId]) -> None:
        """Raise ConflictError if a service would write to the data of its own running Compose container.

        A `deployed` service may keep a directory that it already shares with that container.
        """
        for spec in self.specs:
            for volume in written_volumes(spec):
                asked = "" if volume.mount.options is None else volume.mount.options.engine_name
                is_new = volume.name not in self.found.known or (bool(volume.path) and spec.id not in deployed)
                source = (volume.path or asked) if is_new else self.found.known[volume.name]
                for one in self.found.containers:
                    if one.is_running and dns_label(one.service) == spec.name and _spellings(source) & {*one.writes}:
                        raise ConflictError(
                            f"container {one.name} of Docker Compose still writes to {source}; nothing was changed",
                            hint="use `orca deploy --adopt`, or run `docker compose stop` first",
                        )

    def check_same_directories(self) -> None:
        """Raise ConflictError if a new service would find another directory where its container has its data."""
        for spec in self.specs:
            for volume in written_volumes(spec):
                for one in (one for one in self.found.containers if dns_label(one.service) == spec.name):
                    before = one.binds.get(volume.mount.target) or one.volumes.get(volume.mount.target)
                    is_bind = volume.path or volume.mount.target in one.binds
                    if before and is_bind and before not in _spellings(volume.path):
                        raise ConflictError(
                            f"{one.name} has {before} at {volume.mount.target}, but the file mounts "
                            f"{volume.mount.source} there; nothing was changed",
                            hint="deploy the files that Compose runs, from the same directory, or remove the container",
                        )


def _spellings(source: str) -> set[str]:
    return {source, os.path.realpath(source)} if source.startswith("/") else {source}


async def find_projects(
    client: NodeClient, projects: Sequence[ProjectNames], given: DeployInput, *, is_required: bool = False
) -> list[FoundProject]:
    """Look for `projects` on the node's host. Unless `is_required`, skip them if the node or the token cannot."""
    found = []
    for names in projects:
        with suppress(*(() if is_required else (OrcaError,))):
            reply = await client.about_compose.project(names.compose, names.project)
            specs = tuple(spec for spec in given.specs if spec.project == names.project)
            found.append(FoundProject(names=names, found=reply, specs=specs))
    return found


async def with_compose_warnings(
    client: NodeClient, projects: Sequence[ProjectNames], given: DeployInput, *, is_plan: bool = False
) -> DeployInput:
    """Add warnings about what Docker Compose has on the node's host. Raises ConflictError for a second writer."""
    warnings = list(given.warnings)
    for project in await find_projects(client, projects, given):
        warnings += project.warnings()
        if not is_plan and project.running:
            project.check_no_second_writer({one.id for one in (await client.services()).services})
    return replace(given, warnings=tuple(warnings))


async def adopt_and_deploy(
    client: NodeClient,
    projects: Sequence[ProjectNames],
    given: DeployInput,
    report: Report,
    options: DeployOptions,
    deploy: Deploy,
) -> ChangeOutcome:
    """Build, stop the Compose project, and deploy on its volumes. If that fails or is cancelled, restart it."""
    if len(projects) != 1 or options.is_detached:
        raise InvalidRequestError("--adopt needs exactly one Compose project, and cannot be used with --detach")
    (project,) = await find_projects(client, projects, given, is_required=True)
    if not project.found.containers and not project.found.volumes:
        others = ", ".join(project.found.others)
        raise NotFoundError(
            f"Docker Compose has no project {project.names.compose} on {project.found.node}; nothing was changed",
            hint=f"choose one of {others} with -p" if others else "run this against the node on the project's host",
        )
    takeover = _Takeover(client, project, given, report, options)
    has_succeeded = False
    try:
        outcome = await deploy(client, given, report, replace(options, before_submit=takeover.begin))
        has_succeeded = outcome.wait is not None and not outcome.wait.failures
    finally:
        if not has_succeeded:
            with trio.move_on_after(REVERT_S, shield=True):
                await takeover.revert()
    if has_succeeded and project.found.containers:
        ids = " ".join(one.name for one in project.found.containers)
        report(Notice(text=f"adopted {project.names.compose}; remove its stopped containers with: docker rm {ids}"))
    return outcome


class _Takeover:
    """The steps around one deploy."""

    def __init__(
        self, client: NodeClient, project: FoundProject, given: DeployInput, report: Report, options: DeployOptions
    ) -> None:
        self._client = client
        self._project = project
        self._given = given
        self._report = report
        self._options = options
        self._before: Adoption | None = None
        self._earlier: set[ServiceId] = set()

    async def begin(self) -> int | None:
        """Stop the Compose project, once the node has accepted a plan of the deploy.

        Returns a new ticket if it removed services, which supersedes the deploy's first one.
        """
        given, client, ticket = self._given, self._client, None
        (project,) = await find_projects(client, [self._project.names], given, is_required=True)  # builds take time
        project.check_same_directories()
        secrets = dict.fromkeys(given.secrets, b"")
        planned = DeployRequest(specs=given.specs, secrets=secrets, logins=given.logins, prune=self._options.prune)
        plan = await client.plan(replace(planned, ticket=self._options.ticket or 0))
        if plan.refusal:
            raise ConflictError(f"{plan.refusal}; nothing was changed")
        volumes, self._earlier = project.unadopted(), await self._deployed()
        if self._earlier and volumes.keys() & project.found.known.keys():
            self._say("removing the services that run on Orca's own volumes; those volumes are kept")
            await remove_services(client, sorted(self._earlier), lambda _: None)
            self._earlier, ticket = set(), await client.begin_deploy()
        names = {str(spec.name) for spec in project.specs}
        for one in project.found.containers:
            if one.is_running and dns_label(one.service) not in names:
                self._say(f"{one.name} will be stopped but not replaced: service {one.service} is not in this deploy")
        if project.running:
            self._say(f"stopping {', '.join(project.running)}")
        request = AdoptRequest(project=project.names.project, volumes=volumes)
        before = Adoption(project=request.project, containers=project.found.containers)
        try:
            with trio.CancelScope(shield=True):
                reply = await client.about_compose.adopt(project.names.compose, request)
                self._before = replace(before, links=reply.links)
        except NodeUnreachableError, ProposalLostError:  # the containers may have been stopped
            self._before = before
            raise
        return ticket

    async def revert(self) -> None:
        """Remove the new services and restart the containers. Reports the result instead of raising."""
        if self._before is None:
            return
        name, running = self._project.names.compose, [one.name for one in self._before.containers if one.is_running]
        try:
            if added := sorted(await self._deployed() - self._earlier):
                await remove_services(self._client, added, lambda _: None, timeout_s=REVERT_S / 2)
            await self._client.about_compose.revert(name, self._before)
        except OrcaError as error:
            command = f"docker compose -p {shlex.quote(name)} up -d --force-recreate"
            self._say(f"could not restart {name}: {error.message}. Run `orca rm` for its services, then `{command}`")
        else:
            self._say(f"the adoption was reverted{'; restarted ' if running else ''}{', '.join(running)}")

    async def _deployed(self) -> set[ServiceId]:
        return {one.id for one in (await self._client.services()).services} & {one.id for one in self._project.specs}

    def _say(self, text: str) -> None:
        self._report(Notice(text=text))
