"""Give a container the saved layer of its predecessor before it first starts."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.succession import is_same_container, keeps_files
from node.feature import NodeContext
from node.mesh.rpc import ask_all
from node.runtime.docker import DockerRuntime
from node.runtime.docker.volume.sqlite_logs import retire_logs
from node.workloads.own_files import layers
from node.workloads.own_files.policy import SavedLayer, nodes_to_ask, restored_targets, starts_beside_predecessor
from node.workloads.own_files.saved_layers import SavedLayers
from node.workloads.own_files.server_data import has_server_data, move_into_volume
from node.workloads.own_files.transfer import Offer, Transfer
from orca.errors import NodeUnreachableError, NotAvailableError, OrcaError
from orca.model.apps.data_paths import data_path_of
from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId, NodeId, display_name
from orca.model.replicas.allocation import Allocation, DesiredStatus

_POLL_S: Final = 0.1
_PATIENCE_S: Final = 10.0
"""For a node that seems healthy, and yet does not respond."""
_PATIENCE_IF_SICK_S: Final = 1.0
"""A takeover must not wait for the node that it replaces."""
_SAVING_S: Final = 120.0
"""For a node that is removing the predecessor. It may have to copy the layer to another file system."""
_ATTEMPTS_MAX: Final = 3


class Inheritance:
    """Gives each new container the files of its predecessor. If they are out of reach, it starts without them."""

    def __init__(
        self,
        context: NodeContext,
        state: Callable[[], ClusterState],
        docker: DockerRuntime,
        saved_layers: SavedLayers,
        transfer: Transfer,
    ) -> None:
        self._node = context.identity.node
        self._observed = context.observed
        self._record = context.record
        self._state = state
        self._docker = docker
        self._layers = saved_layers
        self._transfer = transfer
        self._ended: dict[AllocationId, trio.Event] = {}

    async def before_start(self, allocation: AllocationId, nursery: trio.Nursery) -> None:
        """Return once the container may start.

        The work runs in `nursery`, because it may outlast the deadline of a start. The next attempt then waits for it.
        """
        if allocation not in self._ended:
            replica = self._state().allocations.get(allocation)
            if replica is None or not keeps_files(self._state(), self._state().spec_of(replica)):
                return
            self._ended[allocation] = trio.Event()
            nursery.start_soon(self._inherit, replica)
        await self._ended[allocation].wait()

    async def wait(self, allocation: AllocationId) -> None:
        """Wait until nothing is being put into a container."""
        if allocation in self._ended:
            await self._ended[allocation].wait()

    def _wanted(self, replica: Allocation) -> Allocation | None:
        """Return the replica as the state has it now, unless it must stop."""
        present = self._state().allocations.get(replica.id)
        return present if present is not None and present.desired is DesiredStatus.RUNNING else None

    async def _inherit(self, replica: Allocation) -> None:
        try:
            for attempts_left in reversed(range(_ATTEMPTS_MAX)):
                try:
                    await self._attempt(replica)
                    return
                except (OrcaError, OSError) as error:
                    if not attempts_left and self._wanted(replica):
                        self._report(replica, error.message if isinstance(error, OrcaError) else str(error))
                await trio.sleep(_POLL_S)
        finally:
            self._ended.pop(replica.id).set()

    def _report(self, replica: Allocation, reason: str) -> None:
        name = f"{display_name(replica.service)}.{replica.slot + 1}"
        message = f"{name} starts without the files that its predecessor had outside its volumes: {reason}"
        self._record(EventKind.ALLOCATION_WARNED, message, Severity.WARNING, replica.service)

    async def _attempt(self, replica: Allocation) -> None:
        # The replica has a saved layer of its own if its container had to be created again, or its removal has failed.
        saved = self._layers.by_replica.get(replica.id)
        if saved is not None:
            await self._install(saved, replica)
            return
        if await self._docker.has_run(replica.id) or (found := await self._find_newest(replica)) is None:
            return
        node, saved = found
        layer = (await self._docker.own_files(replica.id)).layer
        has_inherited = layer is not None and await layers.is_inherited(layer)
        if not has_inherited and (layer is not None or data_path_of(self._state().spec_of(replica))):
            await self._transfer.fetch(node, saved)
            await self._install(saved, replica)

    async def _install(self, saved: SavedLayer, replica: Allocation) -> None:
        if (placed := self._state().allocations.get(replica.id)) is None:
            return
        spec = self._state().spec_of(placed)
        own_files = await self._docker.own_files(replica.id)
        if own_files.is_running:
            return
        files = self._layers.files_of(saved.replica.id)
        async with self._layers.lock(saved.replica.id):
            if saved.replica.id not in self._layers.by_replica:
                raise NotAvailableError("another replica has just taken them")
            is_for_volume = await has_server_data(saved, files, spec)
            if not is_for_volume and own_files.layer is None:
                return
            if is_for_volume:
                await move_into_volume(saved, files, spec, self._docker, replica.id)
            if own_files.layer is not None and not saved.is_archive and is_same_container(spec, saved.replica, replica):
                for target in restored_targets(self._state(), saved.replica):
                    await trio.to_thread.run_sync(retire_logs, files, target)
                await layers.replace_layer(own_files.layer, files)
            await self._layers.delete(saved.replica.id)

    async def _find_newest(self, replica: Allocation) -> tuple[NodeId, SavedLayer] | None:
        """Return the newest saved layer and its node, once no node is about to save a newer one."""
        began_at = trio.current_time()
        while (successor := self._wanted(replica)) is not None:
            state, statuses, alive = self._state(), self._observed.statuses, self._observed.nodes
            if starts_beside_predecessor(state, statuses, alive, successor):
                return None  # any saved layer is older than the files of that one
            sources = nodes_to_ask(state, statuses, alive, successor)
            offers = await ask_all(sources, lambda node: self._ask(node, replica), _PATIENCE_S)
            offers[self._node] = await self._transfer.offer(replica)
            found = [(node, offer.layer) for node, offer in offers.items() if offer.layer is not None]

            waited_s = trio.current_time() - began_at
            is_pending = any(offer.is_pending for offer in offers.values()) and waited_s < _SAVING_S
            is_missing = any(node not in offers and waited_s < self._patience_s(node) for node in sources)
            if not is_pending and (found or not is_missing):
                # Of two copies, the one on this node needs no transfer.
                return max(found, key=lambda offer: (offer[1].age_key, offer[0] == self._node), default=None)
            await trio.sleep(_POLL_S)
        return None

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
