"""The side of the successor: get the files of the predecessor before a container first starts."""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.succession import keeps_files, predecessors
from node.feature import NodeContext
from node.mesh.rpc import ask_all
from node.runtime.docker import DockerRuntime
from node.workloads.own_files import layers
from node.workloads.own_files.offers import Offer, Offers
from node.workloads.own_files.parcels import Parcels
from node.workloads.own_files.policy import Parcel, nodes_to_ask, running_predecessors
from node.workloads.own_files.stale_logs import restored_targets, retire_logs
from node.workloads.own_files.transfer import Transfer
from orca.errors import NodeUnreachableError, NotAvailableError, OrcaError
from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId, NodeId, display_name
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.spec.service import ServiceSpec

_POLL_S: Final = 0.1
_PATIENCE_S: Final = 10.0
"""For a node that seems healthy, and yet does not respond."""
_PATIENCE_IF_SICK_S: Final = 1.0
"""A takeover must not wait for the node that it replaces."""
_STOP_MARGIN_S: Final = 30.0
"""Allowed on top of the predecessor's own timeouts."""
_ATTEMPTS_MAX: Final = 3


class Inheritance:
    """Gives each new container the files of its predecessor. If they are out of reach, it starts without them."""

    def __init__(
        self,
        context: NodeContext,
        state: Callable[[], ClusterState],
        docker: DockerRuntime,
        parcels: Parcels,
        offers: Offers,
        transfer: Transfer,
    ) -> None:
        self._node = context.identity.node
        self._observed = context.observed
        self._record = context.record
        self._state = state
        self._docker = docker
        self._parcels = parcels
        self._offers = offers
        self._transfer = transfer
        self._ended: dict[AllocationId, trio.Event] = {}

    async def before_start(self, allocation: AllocationId, nursery: trio.Nursery) -> None:
        """Return once the container may start.

        The work runs in `nursery`, because it may outlast the deadline of a start. The next attempt then waits for it.
        """
        if allocation not in self._ended:
            replica = self._state().allocations.get(allocation)
            if replica is None or not self._may_inherit(replica):
                return
            self._ended[allocation] = trio.Event()
            nursery.start_soon(self._inherit, replica)
        await self._ended[allocation].wait()

    async def wait(self, allocation: AllocationId) -> None:
        """Wait until nothing is being put into a container."""
        if allocation in self._ended:
            await self._ended[allocation].wait()

    def _may_inherit(self, replica: Allocation) -> bool:
        state = self._state()
        if not keeps_files(state, state.spec_of(replica)):
            return False
        has_parcel = any(parcel.replica.service == replica.service for parcel in self._parcels.all())
        return bool(
            has_parcel or self._sources(replica) or running_predecessors(state, self._observed.statuses, replica)
        )

    def _sources(self, replica: Allocation) -> list[NodeId]:
        state = self._state()
        return nodes_to_ask(state, self._observed.statuses, self._observed.nodes, state.allocations[replica.id])

    def _is_wanted(self, replica: Allocation) -> bool:
        present = self._state().allocations.get(replica.id)
        return present is not None and present.desired is DesiredStatus.RUNNING

    async def _inherit(self, replica: Allocation) -> None:
        try:
            for attempts_left in reversed(range(_ATTEMPTS_MAX)):
                try:
                    await self._attempt(replica)
                    return
                except (OrcaError, OSError) as error:
                    if not attempts_left and self._is_wanted(replica):
                        self._report(replica, error.message if isinstance(error, OrcaError) else str(error))
                await trio.sleep(_POLL_S)
        finally:
            self._ended.pop(replica.id).set()

    def _report(self, replica: Allocation, reason: str) -> None:
        name = f"{display_name(replica.service)}.{replica.slot + 1}"
        message = f"{name} starts without the files that its predecessor had outside its volumes: {reason}"
        self._record(EventKind.ALLOCATION_WARNED, message, Severity.WARNING, replica.service)

    async def _attempt(self, replica: Allocation) -> None:
        own_files = await self._docker.own_files(replica.id)
        layer = own_files.layer
        if layer is None or own_files.has_run:
            return
        if await trio.to_thread.run_sync(layers.inherited_at_ms, layer) is not None:
            return
        if (found := await self._find_newest(replica)) is None:
            return
        node, parcel = found
        await self._transfer.fetch(node, parcel)
        await self._install(parcel, layer, self._state().spec_of(replica))

    async def _install(self, parcel: Parcel, layer: Path, spec: ServiceSpec) -> None:
        name = parcel.replica.id
        async with self._parcels.lock(name):
            if self._parcels.get(name) is None:
                raise NotAvailableError("another replica has just taken them")
            for target in restored_targets(self._state(), spec, parcel.replica):
                await trio.to_thread.run_sync(retire_logs, self._parcels.files_of(name), target)
            await layers.replace_layer(layer, self._parcels.files_of(name))
            if parcel.has_data:
                await layers.flush(layer)
            await self._parcels.delete(name)

    async def _find_newest(self, replica: Allocation) -> tuple[NodeId, Parcel] | None:
        """Return the newest parcel and its node, once no predecessor is about to leave a newer one."""
        if not self._is_wanted(replica):
            return None
        spec = self._state().spec_of(self._state().allocations[replica.id])
        began_at = trio.current_time()
        stop_s = spec.drain_timeout_s + spec.stop_timeout_s + _STOP_MARGIN_S
        stopped_by = began_at + stop_s
        while self._is_wanted(replica):
            if self._awaits_its_turn(replica):
                stopped_by = trio.current_time() + stop_s
            sources = self._sources(replica)
            offers = await ask_all(sources, lambda node: self._ask(node, replica), _PATIENCE_S)
            offers[self._node] = await self._offers.offer(replica)
            parcels = [(node, offer.parcel) for node, offer in offers.items() if offer.parcel is not None]

            waited_s = trio.current_time() - began_at
            is_pending = any(offer.is_pending for offer in offers.values()) and trio.current_time() < stopped_by
            is_missing = any(node not in offers and waited_s < self._patience_s(node) for node in sources)
            if not is_pending and (parcels or not is_missing):
                # Of two copies, the one on this node needs no transfer.
                return max(parcels, key=lambda found: (found[1].age_key, found[0] == self._node), default=None)
            await trio.sleep(_POLL_S)
        return None

    def _awaits_its_turn(self, replica: Allocation) -> bool:
        """Return whether a predecessor that yields to `replica` has yet to be told to stop."""
        for predecessor in predecessors(self._state(), self._state().allocations[replica.id]):
            status = self._observed.statuses.get(predecessor.id)
            if status is not None and status.yields_to == replica.id and self._is_wanted(predecessor):
                return True
        return False

    async def _ask(self, node: NodeId, replica: Allocation) -> Offer:
        """Ask a node, and give up as soon as gossip does."""
        began_at = trio.current_time()
        offers = []

        async def ask() -> None:
            with suppress(OrcaError):
                offers.append(await self._transfer.ask(node, replica, _PATIENCE_S))
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask)
            while trio.current_time() < began_at + self._patience_s(node):  # noqa: ASYNC110
                await trio.sleep(_POLL_S)
            nursery.cancel_scope.cancel()
        if not offers:
            raise NodeUnreachableError(f"{node} has made no offer")
        return offers[0]

    def _patience_s(self, node: NodeId) -> float:
        if (facts := self._observed.nodes.get(node)) is None:
            return 0.0
        return _PATIENCE_S if facts.accepts_work else _PATIENCE_IF_SICK_S
