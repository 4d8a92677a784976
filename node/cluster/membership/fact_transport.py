"""Best-effort, one-way delivery of fact frames and heartbeats over the mesh.

The next digest or heartbeat makes up for a lost frame. So each peer has one connection and a short queue that drops its
oldest frame when full, and unreachable peers are retried with backoff.
"""

from collections import deque
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Final

import structlog
import trio

from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.stream_purpose import Purpose
from orca.errors import OrcaError
from orca.model.ids import NodeId
from orca.timing.backoff import Backoff
from orca.timing.clock_rng_ids import Rng

_log = structlog.get_logger("orca.gossip")
FRAMES_MAX: Final = 64
"""Queue length per peer. A frame is usually packet-sized, rarely up to 1 MiB."""
SEND_TIMEOUT_S: Final = 5.0
RETRY: Final = Backoff(first_s=0.1, max_s=4.0, jitter=(0.5, 1.0))
"""The limit is shorter than the timeout after which a silent node is considered failed."""

Connect = Callable[[NodeId, Purpose], AbstractAsyncContextManager[FrameStream]]


class FactTransport:
    """Sends frames over mesh connections opened by `connect`. Frames are dropped unless `run` is active."""

    def __init__(self, connect: Connect, rng: Rng) -> None:
        self._connect = connect
        self._rng = rng
        self._waiting: dict[NodeId, _FrameQueue] = {}
        self._nursery: trio.Nursery | None = None

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Deliver frames until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            task_status.started()
            try:
                await trio.sleep_forever()
            finally:
                self._nursery = None  # Other parts still publish facts while they stop.

    def send(self, node: NodeId, frame: bytes) -> None:
        """Queue a frame for `node` without blocking."""
        waiting = self._waiting.get(node)
        if waiting is None:
            if self._nursery is None:
                return
            waiting = self._waiting[node] = _FrameQueue()
            self._nursery.start_soon(self._send_loop, node, waiting)
        waiting.put(frame)

    async def _send_loop(self, node: NodeId, waiting: _FrameQueue) -> None:
        failures = 0
        while True:
            await waiting.wait()
            try:
                async with self._connect(node, Purpose.FACTS) as frames:
                    while True:
                        await waiting.wait()
                        with trio.fail_after(SEND_TIMEOUT_S):
                            await frames.send(waiting.take())
                        failures = 0
            except (OrcaError, OSError, trio.TooSlowError) as error:
                _log.debug("failed to send facts to peer", peer=node, reason=str(error))
            failures += 1
            waiting.take()  # they would be stale by the time the peer is back
            await trio.sleep(RETRY.delay_s(failures, self._rng.random()))


class _FrameQueue:
    """The frame queue of one peer."""

    def __init__(self) -> None:
        self._frames: deque[bytes] = deque(maxlen=FRAMES_MAX)
        self._wake = trio.Event()

    def put(self, frame: bytes) -> None:
        self._frames.append(frame)
        self._wake.set()

    def take(self) -> list[bytes]:
        frames = list(self._frames)
        self._frames.clear()
        return frames

    async def wait(self) -> None:
        """Wait until the queue is not empty."""
        while not self._frames:
            self._wake = trio.Event()
            await self._wake.wait()
