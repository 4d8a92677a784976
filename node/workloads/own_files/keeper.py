"""Connect the parts of this package to the runtime, and dispose of the parcels that nobody takes."""

from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Final

import structlog
import trio

from consensus.state.queries.services.succession import may_have_successor
from node.cluster.setup import ClusterServices
from node.feature import NodeContext
from node.runtime.docker import DockerRuntime
from node.workloads.own_files.inheritance import Inheritance
from node.workloads.own_files.offers import Offers
from node.workloads.own_files.parcels import Parcels
from node.workloads.own_files.policy import Fate, Parcel, fate_of, runs_containers
from node.workloads.own_files.search import FileSearch
from node.workloads.own_files.transfer import Transfer
from orca.errors import InstanceNotFoundError, OrcaError
from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId, NodeId, display_name
from orca.model.volumes.storage import local_volumes

_log = structlog.get_logger("orca.reconciler")
_SWEEP_S: Final = 5.0
SEND_AHEAD_S: Final = 20.0
"""What is not sent by then stays on the host, which must not be kept from shutting down."""


class FileKeeper:
    """Implements the Docker runtime's `LayerKeeper`. `changed` is called when a replica's status has to change."""

    def __init__(
        self,
        context: NodeContext,
        cluster: ClusterServices,
        docker: DockerRuntime,
        search: FileSearch,
        changed: Callable[[AllocationId], None],
    ) -> None:
        self._context = context
        self._cluster = cluster
        self._docker = docker
        self._search = search
        self._parcels = Parcels(context.data_path)
        self.offers = Offers(context, lambda: cluster.replica.state, docker, search, self._parcels, changed)
        self.transfer = Transfer(cluster.mesh, lambda: cluster.replica.state, self.offers, self._parcels)
        self._inheritance = Inheritance(
            context, lambda: cluster.replica.state, docker, self._parcels, self.offers, self.transfer
        )
        self._nursery: trio.Nursery | None = None

    async def before_start(self, allocation: AllocationId) -> None:
        """Give a container that has never run the files of its predecessor."""
        assert self._nursery is not None, "the keeper starts before the reconciler"
        await self._inheritance.before_start(allocation, self._nursery)

    async def before_removal(self, allocation: AllocationId) -> None:
        """Keep the files of a container for its successor."""
        await self._inheritance.wait(allocation)
        with suppress(InstanceNotFoundError):
            await self.offers.keep(allocation)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            while True:
                await trio.sleep(_SWEEP_S)
                # A state that is still being replayed may lack a service.
                for parcel in self._parcels.all() if self._cluster.changes.is_live else ():
                    try:
                        await self._dispose_of(parcel)
                    except OSError as error:
                        _log.warning("cannot dispose of a replica's files", reason=str(error))

    async def _dispose_of(self, parcel: Parcel) -> None:
        context, replica = self._context, parcel.replica
        async with self._parcels.lock(replica.id):
            if self._parcels.get(replica.id) is not parcel:
                return
            state, observed = self._cluster.replica.state, context.observed
            fate = fate_of(parcel, state, observed.statuses, observed.nodes, context.clock.wall())
            if fate is Fate.DELETE:
                await self._parcels.delete(replica.id)
            elif fate is Fate.SET_ASIDE:
                directory = await self._parcels.set_aside(parcel)
                message = (
                    f"the files that {display_name(replica.service)}.{replica.slot + 1} had outside its volumes did "
                    f"not reach its successor; they are in {directory} on {context.identity.name}"
                )
                context.record(EventKind.ALLOCATION_WARNED, message, Severity.WARNING, replica.service)

    async def send_ahead(self, staying: Collection[NodeId]) -> None:
        """Give other nodes the data that successors may need while this host is off."""
        nodes = self._context.observed.nodes
        takers = sorted(node for node in staying if runs_containers(nodes[node]))
        if not takers:
            return
        with trio.move_on_after(SEND_AHEAD_S):
            for parcel in (*self._parcels.all(), *await self._live_parcels()):
                if parcel.has_data and parcel.is_movable and not parcel.is_taken:
                    await self._send(parcel, takers)

    async def _send(self, parcel: Parcel, takers: list[NodeId]) -> None:
        record = self._cluster.replica.state.services.get(parcel.replica.service)
        group = None if record is None else self._cluster.replica.state.failover.get(record.spec.project)
        if group is not None and group.owner in takers:
            node = group.owner
        elif parcel.is_live:
            node = takers[0]
        else:
            return  # no successor would ask another node for it
        try:
            await self.transfer.send_ahead(node, parcel, SEND_AHEAD_S)
        except OrcaError as error:
            _log.warning("cannot send a replica's files ahead", allocation=parcel.replica.id, reason=error.message)

    async def _live_parcels(self) -> list[Parcel]:
        """Describe the containers that will be replaced on another node if this one stays away."""
        state = self._cluster.replica.state
        movable = []
        for replica in state.allocation_table.of_node(self._context.identity.node).values():
            spec = state.spec_of(replica)
            if may_have_successor(state, replica) and not (spec.is_global or local_volumes(spec)):
                movable.append(replica)

        parcels = []
        for replica in movable:
            with suppress(OrcaError):  # it has no container, or Docker has stopped
                survey = await self._search.survey(replica, await self._docker.own_files(replica.id))
                parcels.append(Parcel.of(replica, survey, self._context.clock.wall(), is_live=True))
        return parcels
