"""The facts of all writers, with size accounting and a hash for comparing two nodes' stores."""

import hashlib
import itertools
import struct
from typing import Final

from gossip.facts.frames import BUCKET_BYTES, BUCKETS_MAX, Summary
from gossip.facts.writer_state import WriterState

WRITERS_PER_BUCKET: Final = 8
"""A mismatch in one bucket costs a digest of about this many writers."""


class FactStore:
    """Writer states by name.

    Only *present* writers are hashed, because each node deletes departed ones at a different time.
    """

    def __init__(self) -> None:
        self._states: dict[str, WriterState] = {}
        self._present: dict[str, int] = {}
        self._hashes: list[int] = [0] * BUCKETS_MAX
        self._members: list[dict[str, None]] = [{} for _ in range(BUCKETS_MAX)]
        self.bytes = 0

    def __len__(self) -> int:
        return len(self._states)

    def __contains__(self, writer: str) -> bool:
        return writer in self._states

    def writers(self) -> list[str]:
        """Return the sorted names of all stored writers."""
        return sorted(self._states)

    def page(self, start: int, count: int) -> list[WriterState]:
        """Return up to `count` states from position `start`, in insertion order."""
        return list(itertools.islice(self._states.values(), start, start + count))

    def get(self, writer: str) -> WriterState:
        """Return the state of `writer`, which is empty if it is unknown."""
        return self._states.get(writer) or WriterState(writer)

    def put(self, state: WriterState, bytes_before: int) -> None:
        """Store `state`, whose previous size was `bytes_before`."""
        self._states[state.writer] = state
        self.bytes += state.bytes - bytes_before
        self._rehash(state.writer)

    def erase(self, writer: str) -> WriterState | None:
        """Delete a writer's facts."""
        state = self._states.pop(writer, None)
        if state is not None:
            self.bytes -= state.bytes
            self._rehash(writer)
        return state

    def appear(self, writer: str) -> None:
        """Mark the writer as a member."""
        if writer not in self._present:
            self._present[writer] = 0
            self._members[bucket_of(writer)][writer] = None
            self._rehash(writer)

    def depart(self, writer: str) -> None:
        """Mark the writer as departed, keeping its facts for now."""
        known = self._present.pop(writer, None)
        if known is not None:
            bucket = bucket_of(writer)
            self._hashes[bucket] ^= known
            del self._members[bucket][writer]

    def is_present(self, writer: str) -> bool:
        """Return whether the writer is a member."""
        return writer in self._present

    def summary(self) -> Summary:
        """Return the hash, with enough buckets to make a mismatch cheap to locate."""
        count = 1
        while count < BUCKETS_MAX and count * WRITERS_PER_BUCKET < len(self._present):
            count *= 2
        return Summary(self._folded(count))

    def differing(self, summary: Summary) -> list[str]:
        """Return the present writers in the buckets that differ from `summary`."""
        count = len(summary.buckets) // BUCKET_BYTES
        ours = self._folded(count)
        writers: list[str] = []
        for bucket in range(count):
            place = bucket * BUCKET_BYTES
            if ours[place : place + BUCKET_BYTES] != summary.buckets[place : place + BUCKET_BYTES]:
                for fine in range(bucket, BUCKETS_MAX, count):
                    writers += self._members[fine]
        return sorted(writers)

    def check_invariants(self) -> None:
        """Raise AssertionError if sizes or hashes are wrong."""
        for writer, state in self._states.items():
            assert state.writer == writer, f"{state.writer} is stored under {writer}"
            state.check_invariants()
        assert self.bytes == sum(state.bytes for state in self._states.values()), "total size is wrong"
        hashes = [0] * BUCKETS_MAX
        for writer in self._present:
            hashes[bucket_of(writer)] ^= _state_hash(self.get(writer))
        assert hashes == self._hashes, "bucket hashes are wrong"

    def _folded(self, count: int) -> bytes:
        folded = [0] * count
        for bucket, value in enumerate(self._hashes):
            folded[bucket % count] ^= value
        return struct.pack(f">{count}I", *folded)

    def _rehash(self, writer: str) -> None:
        if writer in self._present:
            fresh = _state_hash(self.get(writer))
            self._hashes[bucket_of(writer)] ^= self._present[writer] ^ fresh
            self._present[writer] = fresh


def bucket_of(writer: str) -> int:
    """Return the writer's bucket, which is the same on every node."""
    return hashlib.blake2b(writer.encode(), digest_size=1).digest()[0] % BUCKETS_MAX


def _state_hash(state: WriterState) -> int:
    """Hash a writer's state. An empty state hashes to 0, the same as an unknown writer."""
    if state.version == 0:
        return 0
    text = f"{state.writer}\0{state.incarnation}\0{state.version}"
    return int.from_bytes(hashlib.blake2b(text.encode(), digest_size=4).digest(), "big")
