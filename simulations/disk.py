"""A simulated disk that keeps synced writes and may lose or corrupt the rest.

A write appends a checksummed record to a file. Between `stage` and `sync` it is only cached: a crash keeps an arbitrary
prefix of its bytes, possibly with a corrupt sector. Recovery keeps the records before the first damaged one, like a
real node's log file (`node.store.raft_log_file`).
"""

import struct
import zlib
from typing import Final

import msgspec

from consensus.log_store_interface import Entry, LoadedLog, LogWrite, apply_write
from orca.errors import StoreFullError
from orca.model.ids import LogIndex, Term
from simulations.world import RandomStream

_HEADER: Final = struct.Struct("<II")
_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[LogWrite] = msgspec.msgpack.Decoder(LogWrite)


class DiskCounts(msgspec.Struct, kw_only=True):
    """Disk counters. `lost`, `torn` and `survived` count unsynced records that a crash dropped, cut or kept."""

    writes: int = 0
    refused: int = 0
    lost: int = 0
    torn: int = 0
    survived: int = 0


class SimulatedDisk:
    """A `LogStore` that survives simulated crashes.

    With `bytes_max`, it rejects writes that grow the payloads and snapshot beyond that size. While `is_full`, it
    rejects all writes. With `is_lying`, `sync` returns without syncing (an injected bug).
    """

    def __init__(self, chance: RandomStream, *, bytes_max: int | None = None) -> None:
        self.counts = DiskCounts()
        self.bytes_max = bytes_max
        self.is_full = False
        self.is_lying = False
        self._rng = chance
        self._synced = LoadedLog()
        self._visible = LoadedLog()
        self._cache: list[LogWrite] = []
        self._is_open = True

    @property
    def durable(self) -> LoadedLog:
        """The data that is guaranteed to survive a crash."""
        return self._synced

    def open(self) -> SimulatedDisk:
        """Reopen the disk after a restart."""
        self._is_open = True
        return self

    def load(self) -> LoadedLog:
        """Return everything stored."""
        self._assert_open()
        return self._visible

    def stage(self, batch: LogWrite) -> None:
        """Write `batch` to the cache. Raises StoreFullError without writing anything."""
        self._assert_open()
        after = apply_write(self._visible, batch)
        if self.is_full:
            self.counts.refused += 1
            raise StoreFullError("no space left on the simulated disk")
        if self.bytes_max is not None:
            size = _payload_bytes(after)
            if size > self.bytes_max and size > _payload_bytes(self._visible):
                self.counts.refused += 1
                raise StoreFullError(f"the disk may hold {self.bytes_max} bytes and would hold {size}")
        self._visible = after
        self._cache.append(batch)

    def sync(self) -> None:
        """Make the cached writes durable."""
        self._assert_open()
        self.counts.writes += 1
        if not self.is_lying:
            self._synced = self._visible
            self._cache.clear()

    def write(self, batch: LogWrite) -> None:
        """Write and sync `batch`. Raises StoreFullError without writing anything."""
        self.stage(batch)
        self.sync()

    def entries(self, first: LogIndex, last: LogIndex) -> tuple[Entry, ...]:
        """Return the entries from `first` to `last`, inclusive."""
        self._assert_open()
        lowest, highest = self._visible.snapshot_index + 1, self._visible.last_index
        assert lowest <= first <= last <= highest, f"{first} to {last} is not within {lowest} to {highest}"
        return self._visible.entries[first - lowest : last - lowest + 1]

    def reset(self) -> None:
        """Durably erase everything."""
        self._assert_open()
        self._synced = self._visible = LoadedLog()
        self._cache.clear()

    def roll_back(self, earlier: LoadedLog) -> None:
        """Replace the contents of the closed disk with what `durable` returned earlier."""
        assert not self._is_open, "the store is in use"
        self._synced = self._visible = earlier

    def close(self) -> None:
        """Close the disk. Only `open` may be called afterwards."""
        self._is_open = False

    def crash(self) -> None:
        """Simulate power loss, keeping a random part of the unsynced data."""
        self._is_open = False
        file = b"".join(_record(batch) for batch in self._cache)
        kept = bytearray(file[: self._rng.between(0, len(file))])
        if kept and self._rng.happens(0.3):  # a sector that was never written
            place = self._rng.between(0, len(kept) - 1)
            kept[place : place + 16] = bytes(len(kept[place : place + 16]))
        survivors = _whole_records(bytes(kept))
        self.counts.survived += len(survivors)
        self.counts.lost += len(self._cache) - len(survivors)
        self.counts.torn += len(kept) > sum(len(_record(batch)) for batch in survivors)
        self._cache.clear()
        for batch in survivors:
            self._synced = apply_write(self._synced, batch)
        self._visible = self._synced

    def term_at(self, index: LogIndex) -> Term | None:
        """Return the term of entry `index`, or None if it is compacted or missing."""
        snapshot = self._visible.snapshot
        if snapshot is not None and index == snapshot.meta.last_index:
            return snapshot.meta.last_term
        offset = index - self._visible.snapshot_index
        if 0 < offset <= len(self._visible.entries):
            return self._visible.entries[offset - 1].term
        return Term(0) if index == 0 else None

    def _assert_open(self) -> None:
        assert self._is_open, "the store is closed"


def _record(batch: LogWrite) -> bytes:
    body = _encoder.encode(batch)
    return _HEADER.pack(len(body), zlib.crc32(body)) + body


def _whole_records(file: bytes) -> list[LogWrite]:
    """Decode the records before the first truncated or corrupt one."""
    batches: list[LogWrite] = []
    place = 0
    while place + _HEADER.size <= len(file):
        size, checksum = _HEADER.unpack_from(file, place)
        body = file[place + _HEADER.size : place + _HEADER.size + size]
        if len(body) < size or zlib.crc32(body) != checksum or not body:
            break
        batches.append(_decoder.decode(body))
        place += _HEADER.size + size
    return batches


def _payload_bytes(loaded: LoadedLog) -> int:
    snapshot = 0 if loaded.snapshot is None else len(loaded.snapshot.payload)
    return snapshot + sum(len(entry.payload) for entry in loaded.entries)
