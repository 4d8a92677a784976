"""Take over the volumes and ports of a project that Docker Compose runs on this host, and give them back."""

from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING, Protocol

import trio

from consensus.driver import ReplicaDriver
from consensus.state.commands import Reservation, ReserveVolumes
from node.core.state.proposer import raise_if_rejected
from orca.errors import ConflictError, InvalidRequestError, NotAvailableError, OrcaError
from orca.model.ids import NodeId, ProjectName, ServiceId, dns_label
from orca.model.projects.compose_adoption import (
    Adoption,
    AdoptRequest,
    ComposeContainer,
    ComposeProjectReply,
    VolumeLink,
)
from orca.model.volumes.storage import is_system_path, volumes_of
from orca.timing.clock_rng_ids import Clock

if TYPE_CHECKING:
    from node.runtime.docker.compose_projects import ComposeProjects


class PortHandover(Protocol):
    """Moves the ingress to ports 80 and 443, and away from them."""

    def drop_claims(self) -> None:
        """Stop waiting for the ports that other programs have taken."""

    async def take_over(self, published: Mapping[int, int]) -> None:
        """Take the ports of containers that were just stopped. `published` has their own port for each host port."""

    async def give_back(self, ports: Collection[int]) -> None:
        """Leave `ports` to another program."""


class ComposeAdoption:
    """`engine` is None on a node without Docker. No data is copied, and no container or volume is deleted."""

    def __init__(
        self,
        node: NodeId,
        name: str,
        clock: Clock,
        replica: ReplicaDriver,
        engine: ComposeProjects | None,
        web_ports: PortHandover,
    ) -> None:
        self._node = node
        self._name = name
        self._clock = clock
        self._replica = replica
        self._engine = engine
        self._web_ports = web_ports
        self._changing = trio.Lock()

    async def describe(self, name: str, project: ProjectName) -> ComposeProjectReply:
        """Describe Compose project `name`, and the volumes that Orca has for `project`."""
        records = (one for one in self._replica.state.volumes.values() if one.id.startswith(f"{project}/"))
        known = {one.id.partition("/")[2]: one.engine_name for one in records}
        if self._engine is None:
            return ComposeProjectReply(node=self._name, known=known)
        volumes = await self._engine.volumes()
        return ComposeProjectReply(
            node=self._name,
            containers=await self._engine.containers(name),
            volumes=volumes.get(name, {}),
            others=tuple(sorted({*volumes, *await self._engine.names()} - {name})),
            known=known,
        )

    async def adopt(self, name: str, request: AdoptRequest) -> Adoption:
        """Link the volumes, stop the containers and take their web ports; on any failure, undo it all."""
        engine = self._require_engine()
        async with self._changing:
            found = await self.describe(name, request.project)
            self._check(found, request)
            published = await engine.published_ports(found.containers)
            links = tuple(self._link_of(request.project, volume) for volume in request.volumes)
            before = Adoption(project=request.project, containers=found.containers, links=links)
            wanted = (
                VolumeLink(volume=volume, engine_name=exact, nodes=(self._node,))
                for volume, exact in request.volumes.items()
            )
            ports: dict[ServiceId, tuple[int, ...]] = {}
            for container in found.containers:
                service = _service_of(request.project, container)
                ports[service] = (*ports.get(service, ()), *sorted(await engine.host_ports(container)))
            with trio.CancelScope(shield=True):  # a client that disconnects must not leave half a project running
                await self._record(request.project, wanted, {name: found for name, found in ports.items() if found})
                self._web_ports.drop_claims()  # or the ingress would take a port that the new services need
                try:
                    await engine.stop(found.containers)
                except OrcaError:
                    await self._restore(engine, before)
                    raise
                await self._web_ports.take_over(published)
            return before

    async def revert(self, name: str, adoption: Adoption) -> ComposeProjectReply:
        """Undo `adopt`. Raises ConflictError while a replica writes to the data of the containers."""
        engine = self._require_engine()
        async with self._changing:
            present = {one.id: one for one in await engine.containers(name)}
            containers = tuple(one for one in adoption.containers if one.id in present)
            written = {source for one in containers for source in present[one.id].writes if not is_system_path(source)}
            if shared := sorted(written & await engine.written_by_orca(adoption.project)):
                raise ConflictError(f"a replica of project {adoption.project} still writes to {shared[0]}")
            with trio.CancelScope(shield=True):
                await self._restore(
                    engine, Adoption(project=adoption.project, containers=containers, links=adoption.links)
                )
            return await self.describe(name, adoption.project)

    async def _restore(self, engine: ComposeProjects, before: Adoption) -> None:
        try:
            await self._web_ports.give_back(await engine.published_ports(before.containers))
            await engine.restore(before.containers)
        finally:
            state = self._replica.state
            services = (_service_of(before.project, container) for container in before.containers)
            unused = (one for one in services if one not in state.services and state.data_settings_of(one).open_ports)
            await self._record(before.project, before.links, dict.fromkeys(unused, ()))

    def _require_engine(self) -> ComposeProjects:
        if self._engine is None:
            raise NotAvailableError("cannot adopt a Compose project: Docker is disabled on this node")
        return self._engine

    def _check(self, found: ComposeProjectReply, request: AdoptRequest) -> None:
        state = self._replica.state
        owned = {*found.volumes.values(), *(name for one in found.containers for name in one.volumes.values())}
        specs = (record.spec for record in state.services.values() if record.spec.project == request.project)
        mounted = {
            one.name for spec in specs for slot in range(max(1, spec.replicas)) for one in volumes_of(spec, slot)
        }
        for volume, exact in request.volumes.items():
            record = state.volumes.get(f"{request.project}/{volume}")
            if exact not in owned or not 0 < len(volume) <= 128 or "/" in volume:
                raise InvalidRequestError(f"cannot adopt {exact[:80]!r} as {volume[:80]!r}: no such Compose volume")
            if volume in mounted:
                raise ConflictError(
                    f"volume {request.project}/{volume} is in use",
                    hint="adopting would replace its present data; only if that is intended, remove its services first",
                )
            if record is not None and record.lost:
                raise ConflictError(f"volume {record.id} is recorded as lost", hint="restore it or give it up first")

    def _link_of(self, project: ProjectName, volume: str) -> VolumeLink:
        record = self._replica.state.volumes.get(f"{project}/{volume}")
        if record is None:
            return VolumeLink(volume=volume, engine_name="")
        nodes = dict.fromkeys(one.node for one in record.homes or record.locations)
        return VolumeLink(volume=volume, engine_name=record.engine_name, nodes=tuple(nodes))

    async def _record(
        self, project: ProjectName, links: Iterable[VolumeLink], open_ports: dict[ServiceId, tuple[int, ...]]
    ) -> None:
        reservations = tuple(
            Reservation(volume=f"{project}/{one.volume}", path="", nodes=one.nodes, engine_name=one.engine_name)
            for one in links
        )
        if reservations or open_ports:
            command = ReserveVolumes(at_ms=self._clock.wall(), reservations=reservations, open_ports=open_ports)
            raise_if_rejected(await self._replica.propose(command))


def _service_of(project: ProjectName, container: ComposeContainer) -> ServiceId:
    return ServiceId(f"{project}/{dns_label(container.service)}")
