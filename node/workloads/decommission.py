"""Retire the workloads of a node that is no longer in its cluster.

The cluster runs its services elsewhere by now, so the runner stops every replica. A removed node then sets its data
aside, because the host may join again as a new node, and must not serve old files as current. A node that left keeps
its data in place: it rejoins under the same identity.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog
import trio
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.stop_order import ordered_stop_time_s
from consensus.state.records.volume_transfers import VolumeRef
from node.app_data.volumes.transfer.local_volumes import LocalVolume, LocalVolumes, on_disk
from node.app_data.volumes.transfer.messages import Storage
from node.cluster.setup import ClusterServices
from node.feature import Feature, NodeContext
from node.runtime.interface import InstanceState, Runtime
from node.workloads.runtime_factory import Runtimes
from orca.errors import ConflictError, OrcaError, RuntimeUnavailableError
from orca.host.child_processes import run_program
from orca.model.ids import NodeId
from orca.model.spec.service import RuntimeKind
from orca.model.volumes.storage import volumes_of

_log = structlog.get_logger("orca.node")
POLL_S: Final = 0.5
RETRY_S: Final = 5.0
DRAIN_S: Final = 40.0
LOCAL_FILE_SYSTEMS: Final = frozenset({"ext2/ext3", "xfs", "btrfs", "zfs", "f2fs", "bcachefs", "tmpfs", "overlayfs"})
"""As `stat -f` names them. A directory on any other may be in use on another host."""


def owned_volumes(state: ClusterState, node: NodeId) -> list[VolumeRef]:
    """Return the volumes whose data `node` held for the cluster.

    A host path counts only if a replicated service wrote to it there, and no service declares it shared. Other paths,
    such as the logs that a global service collects, belong to the host. The failover pool sets its own data aside.
    """
    shared = {one.id for record in state.services.values() for one in volumes_of(record.spec, 0) if one.mount.shared}
    pooled = {name for group in state.failover.values() for name in group.volume_ids}
    return [
        VolumeRef(id=one.id, path=one.path, engine_name=one.engine_name)
        for one in state.volumes.values()
        if one.id not in shared | pooled
        and (any(home.node == node for home in one.homes) or (not one.path and one.location(node) is not None))
    ]


class Decommission:
    """Runs on every node, and does nothing while that is a member."""

    def __init__(self, context: NodeContext, cluster: ClusterServices, runtimes: Runtimes) -> None:
        self._node = context.identity.node
        self._cluster = cluster
        self._runtimes: Mapping[RuntimeKind, Runtime] = runtimes.by_kind
        self._docker = runtimes.docker
        self._volumes = LocalVolumes(
            runtimes.docker.volume_paths if runtimes.docker else None,
            context.data_path / "volumes",
            runtimes.volumes,
            lambda: cluster.replica.state,
        )
        self._is_evicted = trio.Event()
        cluster.removal.evicted.subscribe(self._is_evicted.set)

    def feature(self) -> Feature:
        """Return the task that follows up on a removal."""
        return Feature(tasks={"node removal": self._retire})

    async def stop_replicas(self) -> None:
        """Stop the replicas of a node that has left and is about to exit, after which nothing would."""
        self._cluster.removal.evict("this node has left its cluster")
        state = self._cluster.replica.state
        longest_s = max((record.spec.stop_timeout_s for record in state.services.values()), default=0.0)
        timeout_s = max(longest_s, ordered_stop_time_s(state, state.allocation_table.of_node(self._node).values()))
        with trio.move_on_after(timeout_s + DRAIN_S):
            # The engine may be slow or down for a moment, so wait until it has reported each removal.
            while self._docker is not None and self._docker.neighbours.any_left():  # noqa: ASYNC110
                await trio.sleep(POLL_S)
            with suppress(OrcaError):
                await self._wait_until_stopped()
                return
        _log.error("some containers of this node may still run; stop them with `docker stop`")

    async def _retire(self) -> None:
        removal = self._cluster.removal
        if removal.record is None:
            await self._is_evicted.wait()
        if (record := removal.record) is None:
            return  # it has left
        # Only once: after the host has joined again, the same volumes may hold the data of the new node.
        while not record.is_complete:
            with suppress(OrcaError):  # a full disk must not keep the data in place
                await removal.save(record)
            try:
                await self._wait_until_stopped()
                notes = await self._set_aside(owned_volumes(self._cluster.replica.state, self._node))
                record = replace(record, notes=("its replicas are stopped", *notes), is_complete=True)
            except OrcaError as error:
                record = replace(record, notes=(f"its data is not set aside yet: {error.message}",))
                await trio.sleep(RETRY_S)
        _log.error("this node was removed and runs no replicas", reason=record.reason, notes=list(record.notes))
        await removal.save(record)

    async def _wait_until_stopped(self) -> None:
        for runtime in self._runtimes.values():
            with suppress(RuntimeUnavailableError):  # without its engine, a volume cannot be found either
                while any(one.state is InstanceState.RUNNING for one in await runtime.list_instances()):  # noqa: ASYNC110
                    await trio.sleep(POLL_S)

    async def _set_aside(self, refs: Iterable[VolumeRef]) -> list[str]:
        """Return a note for each volume with data. Raises OrcaError if it should be tried again."""
        notes = []
        for ref in refs:
            for volume in await self._volumes.find(ref):
                if obstacle := await self._obstacle(volume):
                    notes.append(f"the outdated data of volume {ref.label} stays in place, because {obstacle}")
                elif path := await on_disk(volume.directory.set_aside, f"removed-{self._node}"):
                    notes.append(f"the data of volume {ref.label} is set aside in {path}")
        return notes

    async def _obstacle(self, volume: LocalVolume) -> str:
        """Return why the data must not or cannot be moved; empty if it can."""
        if not volume.is_accessible:
            return "only Docker can access it"
        own = self._cluster.replica.state.allocation_table.of_node(self._node)
        for user in await self._volumes.users([volume]):
            if user.allocation in own:
                raise ConflictError(f"container {user.name} is still running")
            return f"container {user.name} uses it"
        if volume.storage is Storage.BIND and await _may_be_shared(volume.directory.path):
            return "other hosts may use its file system"
        return ""


async def _may_be_shared(path: Path) -> bool:
    done = await run_program(["stat", "--file-system", "--format=%T", "--", str(path)])
    return done.returncode == 0 and done.stdout.decode().strip() not in LOCAL_FILE_SYSTEMS
