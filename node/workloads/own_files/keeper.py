"""Save the layer of each container that is removed although its replica has a successor, and dispose of it later."""

from collections.abc import Callable, Collection
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from functools import partial
from typing import Final

import structlog
import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.succession import may_have_successor
from node.cluster.setup import ClusterServices
from node.feature import NodeContext
from node.runtime.docker import DockerRuntime
from node.runtime.docker.container.own_files import OwnFiles
from node.workloads.own_files import layers
from node.workloads.own_files.inheritance import Inheritance
from node.workloads.own_files.policy import Fate, SavedLayer, fate_of, replaced_when_away, runs_containers
from node.workloads.own_files.saved_layers import SavedLayers
from node.workloads.own_files.search import survey
from node.workloads.own_files.server_data import has_server_data, lacks_volume, write_archive
from node.workloads.own_files.transfer import Transfer, describe_container
from orca.errors import InstanceNotFoundError, NotFoundError, OrcaError, RuntimeFailedError
from orca.model.apps.data_paths import data_path_of
from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId, NodeId, display_name, split_service_id
from orca.model.replicas.allocation import Allocation
from orca.model.replicas.own_files import SET_ASIDE_DAYS
from orca.model.spec.service import ServiceSpec

_log = structlog.get_logger("orca.reconciler")
_SWEEP_S: Final = 5.0
_POLL_S: Final = 0.05
SEND_AHEAD_S: Final = 20.0
"""What is not sent by then stays on the host, which must not be kept from shutting down."""


class FileKeeper:
    """Implements the Docker runtime's `LayerKeeper`. `suspend` stops replicas without removing their containers."""

    def __init__(
        self,
        context: NodeContext,
        cluster: ClusterServices,
        docker: DockerRuntime,
        suspend: Callable[[Collection[AllocationId]], None],
    ) -> None:
        self._context = context
        self._cluster = cluster
        self._docker = docker
        self._suspend = suspend
        self._layers = SavedLayers(context.data_path)
        self.transfer = Transfer(cluster.mesh, self._state, context.observed, docker, self._layers)
        self._inheritance = Inheritance(context, self._state, docker, self._layers, self.transfer)
        self._nursery: trio.Nursery | None = None

    def _state(self) -> ClusterState:
        return self._cluster.replica.state

    async def before_start(self, allocation: AllocationId) -> None:
        """Give a new container the files of its predecessor."""
        assert self._nursery is not None, "the keeper starts before the reconciler"
        await self._inheritance.before_start(allocation, self._nursery)

    async def before_removal(self, allocation: AllocationId) -> None:
        """Save the layer of a container for its successor. Raises OrcaError if its files would be lost."""
        await self._inheritance.wait(allocation)
        try:
            with suppress(InstanceNotFoundError):
                await self._save(allocation)
        except OSError as error:
            message = f"cannot save the files outside its volumes: {error}"
            raise RuntimeFailedError(message, hint="free space in the node's data directory") from error

    async def _save(self, allocation: AllocationId) -> None:
        replica = self._state().allocations.get(allocation) or await describe_container(
            self._docker, allocation, self._context.identity.node
        )
        record = self._state().services.get(replica.service)
        is_wanted = may_have_successor(self._state(), replica)
        if record is None or not (is_wanted or data_path_of(record.spec)):
            return
        own_files = await self._docker.own_files(allocation)
        if not (is_wanted or lacks_volume(own_files, record.spec)):
            return
        if own_files.is_running:
            await self._docker.stop(allocation, 0)
        layer = own_files.layer
        if layer is None and own_files.has_run and lacks_volume(own_files, record.spec):
            await self._save_archive(replica, record.spec)
        if layer is None or not (own_files.has_run or await layers.is_inherited(layer)):
            return
        if not list(await trio.Path(layer).iterdir()):
            return  # an earlier attempt to remove the container may have saved it

        saved = await self._describe(replica, own_files)
        # A copy to another file system may outlast the deadline of a removal, and would then never end.
        with trio.CancelScope(shield=True):
            async with self._layers.lock(allocation):
                await self._layers.save(saved, layer)

    async def _save_archive(self, replica: Allocation, spec: ServiceSpec) -> None:
        saved = SavedLayer(replica=replica, left_at_ms=self._context.clock.wall(), has_data=True, is_archive=True)
        with trio.CancelScope(shield=True), suppress(NotFoundError):
            async with self._layers.lock(replica.id):
                if replica.id not in self._layers.by_replica:  # an earlier attempt may have outlasted its deadline
                    await self._layers.fill(saved, partial(write_archive, self._docker, replica.id, spec))

    async def _describe(self, replica: Allocation, own_files: OwnFiles, *, is_copy: bool = False) -> SavedLayer:
        record = self._state().services.get(replica.service)
        if record is None:
            raise InstanceNotFoundError("its service has just been removed")
        found = await survey(own_files, record.spec)
        return SavedLayer(
            replica=replica,
            left_at_ms=self._context.clock.wall(),
            has_data=bool(found.stray_files),
            has_files=found.has_files,
            is_movable=found.is_movable,
            is_copy=is_copy,
        )

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            cleaned_on = None
            while True:
                await trio.sleep(_SWEEP_S)
                if not self._cluster.changes.is_live:
                    continue  # a state that is still being replayed may lack a service
                today = datetime.fromtimestamp(self._context.clock.wall() / 1000, UTC).date()
                try:
                    for saved in list(self._layers.by_replica.values()):
                        await self._dispose_of(saved, today)
                    if cleaned_on != today:
                        cleaned_on = today
                        await self._layers.delete_expired(today)
                except OSError as error:
                    _log.warning("cannot dispose of a replica's files", reason=str(error))

    async def _dispose_of(self, saved: SavedLayer, today: date) -> None:
        context, replica = self._context, saved.replica
        async with self._layers.lock(replica.id):
            if self._layers.by_replica.get(replica.id) is not saved:
                return
            record = self._state().services.get(replica.service)
            files = self._layers.files_of(replica.id)
            is_for_volume = record is not None and await has_server_data(saved, files, record.spec)
            statuses, alive = context.observed.statuses, context.observed.nodes
            fate = fate_of(saved, self._state(), statuses, alive, context.clock.wall(), is_for_volume=is_for_volume)
            if fate is Fate.KEEP:
                return
            if fate is Fate.DELETE:
                await self._layers.delete(replica.id)
                return
            last_day = today + timedelta(days=SET_ASIDE_DAYS) if fate is Fate.SET_ASIDE_FOR_A_TIME else None
            directory = await self._layers.set_aside(saved, last_day)

        period = "until you delete them" if last_day is None else f"for {SET_ASIDE_DAYS} days"
        message = (
            f"the files that {display_name(replica.service)}.{replica.slot + 1} had outside its volumes are set aside "
            f"in {directory} on {context.identity.name}, {period}"
        )
        severity = Severity.WARNING if saved.has_data else Severity.INFO
        context.record(EventKind.ALLOCATION_WARNED, message, severity, replica.service)

    async def send_ahead(self, staying: Collection[NodeId]) -> None:
        """Give other nodes the layers that successors may need while this host is off."""
        state, nodes = self._state(), self._context.observed.nodes
        takers = sorted(node for node in staying if runs_containers(nodes[node]))
        if not takers:
            return
        replicas = replaced_when_away(state, self._context.observed.statuses, self._context.identity.node)
        self._suspend([replica.id for replica in replicas])

        with trio.move_on_after(SEND_AHEAD_S):
            async with trio.open_nursery() as nursery:
                for replica in replicas:
                    nursery.start_soon(self._send_container, replica, takers[0])
                for saved in self._layers.by_replica.values():
                    group = state.failover.get(split_service_id(saved.replica.service)[0])
                    if group is not None and group.owner in takers and not saved.is_taken:
                        nursery.start_soon(self._send, saved, group.owner)

    async def _send_container(self, replica: Allocation, node: NodeId) -> None:
        """Send a copy of a container's layer once that has stopped. The container stays, for a quick return."""
        statuses = self._context.observed.statuses
        while replica.id in statuses and not statuses[replica.id].is_suspended:  # noqa: ASYNC110 - brief
            await trio.sleep(_POLL_S)
        with suppress(OrcaError):  # it has no container, or Docker has stopped
            own_files = await self._docker.own_files(replica.id)
            if own_files.has_run:
                await self._send(await self._describe(replica, own_files, is_copy=True), node)

    async def _send(self, saved: SavedLayer, node: NodeId) -> None:
        if not saved.is_movable:
            return
        try:
            await self.transfer.send_ahead(node, saved, SEND_AHEAD_S)
        except OrcaError as error:
            _log.warning("cannot send a replica's files ahead", allocation=saved.replica.id, reason=error.message)
