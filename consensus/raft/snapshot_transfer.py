"""State of a chunked snapshot transfer, on the leader and on the follower (§5.3)."""

import zlib
from typing import NamedTuple

from consensus.log_store_interface import Snapshot, SnapshotMeta
from consensus.raft.messages import InstallSnapshot


class SnapshotTransfer:
    """Leader side: sends one snapshot to one follower, a chunk at a time.

    It keeps its snapshot when a newer one is taken. Otherwise a slow follower would restart on every compaction and
    never finish.
    """

    def __init__(self, snapshot: Snapshot) -> None:
        self.snapshot = snapshot
        self.checksum = zlib.crc32(snapshot.payload)
        self.offset = 0
        self.is_waiting = False
        self.sent_round = 0

    def next_chunk(self, bytes_max: int) -> bytes:
        """Return the next chunk, which is empty only for an empty snapshot."""
        return self.snapshot.payload[self.offset : self.offset + bytes_max]

    def sent(self, heartbeat_round: int) -> None:
        """Record that the chunk at `offset` was sent after `heartbeat_round`."""
        self.is_waiting, self.sent_round = True, heartbeat_round

    def seek(self, offset: int) -> None:
        """Move to the `offset` that the follower requested, ignoring duplicate replies."""
        if offset != self.offset and 0 <= offset <= len(self.snapshot.payload):
            self.offset, self.is_waiting = offset, False

    def on_heartbeat_reply(self, heartbeat_round: int) -> None:
        """Record a heartbeat reply. An unacknowledged chunk sent before that round is lost."""
        if self.sent_round < heartbeat_round:
            self.is_waiting = False


class _Identity(NamedTuple):
    meta: SnapshotMeta
    size: int
    checksum: int


class PartialSnapshot:
    """Follower side: buffers one snapshot of at most `bytes_max` bytes.

    The same snapshot resumes where it stopped, from any sender; a different one restarts.
    """

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._identity: _Identity | None = None
        self._held = bytearray()

    @property
    def held_bytes(self) -> int:
        """The number of bytes received, which is also the next offset to request."""
        return len(self._held)

    def clear(self) -> None:
        """Discard the buffer."""
        self._identity, self._held = None, bytearray()

    def is_too_large(self, message: InstallSnapshot) -> bool:
        """Return whether the snapshot exceeds the size limit."""
        return message.size > self._bytes_max

    def take(self, message: InstallSnapshot) -> bool:
        """Add a chunk, unless it is out of order; return whether the snapshot is complete."""
        identity = _Identity(message.meta, message.size, message.checksum)
        if identity != self._identity:
            self._identity, self._held = identity, bytearray()
        if message.offset == len(self._held):
            self._held += message.data
        return len(self._held) == message.size

    def finish(self) -> Snapshot | None:
        """Clear the buffer and return the snapshot, or None on a checksum mismatch."""
        identity, payload = self._identity, bytes(self._held)
        self.clear()
        assert identity is not None, "no snapshot transfer in progress"
        if zlib.crc32(payload) != identity.checksum:
            return None
        return Snapshot(meta=identity.meta, payload=payload)

    def check_invariants(self) -> None:
        """Assert that the buffer exceeds neither the limit nor the snapshot size."""
        size = 0 if self._identity is None else self._identity.size
        assert len(self._held) <= min(self._bytes_max, size), f"buffered {len(self._held)} bytes of {size}"
