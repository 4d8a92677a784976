"""The side of the predecessor: keep the files of a removed container, and hand them to its successor."""

from collections.abc import AsyncGenerator, AsyncIterable, Callable
from contextlib import asynccontextmanager

import msgspec
import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.succession import is_same_container, may_have_successor
from node.feature import NodeContext
from node.runtime.docker import DockerRuntime
from node.workloads.own_files import layers
from node.workloads.own_files.parcels import Parcels
from node.workloads.own_files.policy import Parcel, running_predecessors
from node.workloads.own_files.search import FileSearch, disposable_paths
from node.workloads.own_files.survey import START_MARGIN_MS
from orca.errors import InstanceNotFoundError, NotAvailableError, RuntimeFailedError
from orca.model.ids import AllocationId, NodeId
from orca.model.replicas.allocation import Allocation
from orca.model.units import WallMs


class Offer(msgspec.Struct, frozen=True, kw_only=True):
    """The newest files that a node has for a replica. If it `is_pending`, newer ones will follow."""

    parcel: Parcel | None = None
    is_pending: bool = False


class Offers:
    """The files that this node's replicas leave. `changed` is called when one of them begins to yield."""

    def __init__(
        self,
        context: NodeContext,
        state: Callable[[], ClusterState],
        docker: DockerRuntime,
        search: FileSearch,
        parcels: Parcels,
        changed: Callable[[AllocationId], None],
    ) -> None:
        self._node = context.identity.node
        self._observed = context.observed
        self._wall = context.clock.wall
        self._state = state
        self._docker = docker
        self._search = search
        self._parcels = parcels
        self._changed = changed
        self._copied_at_ms: dict[AllocationId, WallMs] = {}
        """When a successor began to copy each running replica."""
        self.yields_to: dict[AllocationId, AllocationId] = {}

    async def keep(self, allocation: AllocationId) -> None:
        """Make a parcel of a container that is about to be removed. Raises OrcaError if its data would be lost."""
        replica = self._state().allocations.get(allocation) or await self._forgotten_replica(allocation)
        if not may_have_successor(self._state(), replica):
            return
        own_files = await self._docker.own_files(allocation)
        if own_files.is_running:
            await self._docker.stop(allocation, 0)
        if own_files.layer is None:
            return
        if not own_files.has_run and await trio.to_thread.run_sync(layers.inherited_at_ms, own_files.layer) is None:
            return
        survey = await self._search.survey(replica, own_files)
        if not survey.has_files:
            return

        parcel = Parcel.of(replica, survey, self._wall())
        if (copied_at_ms := self._copied_at_ms.get(allocation)) is not None:
            has_changed = survey.changed_at_ms >= copied_at_ms
            parcel = msgspec.structs.replace(parcel, has_data=parcel.has_data or has_changed, is_taken=not has_changed)
        try:
            # A copy to another file system may outlast the deadline of a removal, and would then never end.
            with trio.CancelScope(shield=True):
                async with self._parcels.lock(allocation):
                    await self._parcels.pack(parcel, own_files.layer)
        except OSError as error:
            if parcel.has_data:
                message = f"cannot keep the files in {', '.join(survey.directories)}: {error}"
                raise RuntimeFailedError(message, hint="free space in the node's data directory") from error

    async def _forgotten_replica(self, allocation: AllocationId) -> Allocation:
        """Describe a container that the cluster has given up, as in a takeover. It counts as older than any other."""
        instance = await self._docker.status(allocation)
        return Allocation(
            id=allocation,
            service=instance.service,
            revision=instance.revision,
            template=instance.template,
            slot=instance.slot,
            node=self._node,
        )

    def forget(self, allocation: AllocationId) -> None:
        """Note that a replica has left the cluster state."""
        self._copied_at_ms.pop(allocation, None)
        self.yields_to.pop(allocation, None)

    async def offer(self, successor: Allocation) -> Offer:
        """Return what this node has for `successor`. Raises OrcaError."""
        state = self._state()
        if successor.id not in state.allocations:
            return Offer(is_pending=True)  # this node's state is behind
        successor = state.allocations[successor.id]
        spec = state.spec_of(successor)

        parcels: list[Parcel] = []
        for replica in running_predecessors(state, self._observed.statuses, successor):
            stored = self._parcels.get(replica.id)
            if replica.node == self._node and (stored is None or stored.is_live):
                offer = await self._offer_running(replica, successor)
                if offer.is_pending:
                    return offer
                parcels += filter(None, [offer.parcel])

        parcels += (parcel for parcel in self._parcels.all() if is_same_container(spec, parcel.replica, successor))
        newest = max(parcels, key=lambda parcel: parcel.age_key, default=None)
        return Offer(parcel=newest if newest is not None and self._can_reach(newest, successor.node) else None)

    async def _offer_running(self, replica: Allocation, successor: Allocation) -> Offer:
        try:
            own_files = await self._docker.own_files(replica.id)
        except InstanceNotFoundError:
            return Offer()
        if self.yields_to.get(replica.id) == successor.id:
            return Offer(is_pending=True)
        if own_files.layer is None:
            return Offer()

        survey = await self._search.survey(replica, own_files)
        parcel = Parcel.of(replica, survey, self._wall(), is_live=True)
        if not survey.has_lasting_files or not self._can_reach(parcel, successor.node):
            return Offer()

        # The data that it has inherited may be a database, which it can write to at any moment.
        is_heir = await trio.to_thread.run_sync(layers.inherited_at_ms, own_files.layer) is not None
        # During a start, nothing tells the app's last step from a client's first write.
        has_just_written = parcel.left_at_ms < survey.changed_at_ms + START_MARGIN_MS
        if survey.is_writing or has_just_written or not survey.is_movable or (parcel.has_data and is_heir):
            self.yields_to[replica.id] = successor.id
            self._changed(replica.id)
            return Offer(is_pending=True)
        return Offer(parcel=parcel)

    def _can_reach(self, parcel: Parcel, node: NodeId) -> bool:
        """A container may have installed programs, which another processor cannot run."""
        if node == self._node:
            return True
        here, there = self._observed.nodes.get(self._node), self._observed.nodes.get(node)
        return parcel.is_movable and (here is None or there is None or here.architecture == there.architecture)

    @asynccontextmanager
    async def archive(self, parcel: Parcel) -> AsyncGenerator[AsyncIterable[bytes]]:
        """Stream the files of an offered parcel. Raises OrcaError or OSError."""
        replica = parcel.replica
        disposable = disposable_paths(self._state(), replica)
        if parcel.is_live and replica.node == self._node:
            layer = (await self._docker.own_files(replica.id)).layer
            stored = self._parcels.get(replica.id)
            if layer is None or (stored is not None and not stored.is_live):
                raise NotAvailableError(f"replica {replica.id} has just stopped")
            async with layers.archive_of(layer, disposable, is_live=True) as chunks:
                yield chunks
            return

        async with self._parcels.lock(replica.id):
            if self._parcels.get(replica.id) is None:
                raise NotAvailableError(f"the files of replica {replica.id} have just left this node")
            async with layers.archive_of(self._parcels.files_of(replica.id), disposable, is_live=False) as chunks:
                yield chunks

    async def note_taken(self, parcel: Parcel) -> None:
        """Record that the archive of `parcel` has arrived. Raises OSError."""
        if parcel.is_live and parcel.replica.node == self._node:
            self._copied_at_ms[parcel.replica.id] = parcel.left_at_ms
            return
        async with self._parcels.lock(parcel.replica.id):
            stored = self._parcels.get(parcel.replica.id)
            if stored is not None and stored.left_at_ms == parcel.left_at_ms:
                await self._parcels.mark_taken(stored)
