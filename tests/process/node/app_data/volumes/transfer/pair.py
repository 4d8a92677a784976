"""The source and the target of a standby, with real rsync and find over an in-memory stream."""

import subprocess
from contextlib import asynccontextmanager, suppress
from itertools import count
from types import SimpleNamespace

import trio
import trio.testing
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.records.volumes import VolumeHome, VolumeLocation, VolumeRecord
from node.app_data.backups.restore_locks import RestoreLocks
from node.app_data.volumes.transfer.local_volumes import LocalVolumes
from node.app_data.volumes.transfer.sender import Sender
from node.app_data.volumes.transfer.writer_pause import WriterPause
from node.core.clock.real_clock import SystemClock
from node.mesh.length_prefixed_stream import FrameStream
from node.runtime.bind_source_inspection import inspect_path
from node.runtime.wasm.volume_backup import WasmVolumeData
from orca.errors import ConflictError, NodeUnreachableError
from orca.model.spec.service import RuntimeKind
from tests.support.node.standby import STANDBY


def local_volumes(directory):
    return LocalVolumes(None, directory, {RuntimeKind.WASM: WasmVolumeData(directory)}, ClusterState)


class Pair:
    """`target` is the context of node b, whose copies of `source` are in `copies`."""

    def __init__(self, source, peer="n-b"):
        root, self.source, self._peer, numbers = source.parents[2], source, peer, count()
        record = VolumeRecord(id="shop/data", homes=(VolumeHome(service="shop/db", slot=0, node="n-a"),))
        state = self.state = ClusterState(volumes={record.id: record}, standbys={STANDBY.id: STANDBY})
        situation = SimpleNamespace(state=state)
        replica = SimpleNamespace(read_barrier=trio.lowlevel.checkpoint, situation=lambda: situation)
        shared = {"state": state, "clock": SystemClock(), "replica": replica}
        sending = SimpleNamespace(node="n-a", name="a", volumes=local_volumes(source.parents[1]), **shared)
        ownership = SimpleNamespace(record_copy=trio.lowlevel.checkpoint)
        self._sender = Sender(sending, ownership, WriterPause("", root, None), RestoreLocks())
        self.copies = root / "b/shop/.data.orca-copies/copy"
        self.target = SimpleNamespace(
            name="b",
            mesh=SimpleNamespace(connect=self._connect),
            volumes=local_volumes(root / "b"),
            directory=root / "transfers",
            ids=SimpleNamespace(fresh=lambda: f"id{next(numbers)}"),
            observed=SimpleNamespace(changes=0),
            **shared,
        )

    async def record_fingerprint(self):
        found = (await inspect_path(str(self.source))).fingerprint
        location = VolumeLocation(node="n-a", node_name="a", fingerprint=found)
        self.state.volumes["shop/data"] = replace(self.state.volumes["shop/data"], locations=(location,))

    @asynccontextmanager
    async def _connect(self, node, purpose):
        """Like the mesh, raise the source's error on the target."""
        ours, theirs = trio.testing.memory_stream_pair()
        errors = []

        async def serve():
            async with theirs:
                try:
                    await self._sender.serve(self._peer, FrameStream(theirs))
                except ConflictError as error:
                    errors.append(error)

        async with trio.open_nursery() as nursery, ours:
            nursery.start_soon(serve)
            with suppress(NodeUnreachableError):
                yield FrameStream(ours)
        if errors:
            raise errors[0]


def assert_same(source, staged):
    done = subprocess.run(["diff", "-r", "--no-dereference", source, staged], capture_output=True, check=False)
    assert not done.returncode, done
