"""Read and write views of an LMDB transaction: named databases of ordered keys and values."""

import enum
from collections.abc import Iterator, Mapping
from typing import Final

import lmdb

KEY_BYTES_MAX: Final = 511
_LEVELS_MAX: Final = 8
"""A deeper tree would need more pages than any map has."""


class Database(enum.Enum):
    """The named databases in the environment, and their keys."""

    META = "meta"
    """`schema`."""
    LOCAL = "local"
    """Small node-local records under fixed names, such as `identity`."""
    RAFT = "raft"
    """`log_file`, the id of the log file."""
    LOG = "log"
    """Empty once `node.agent.migrations` has run, like the next one."""
    SNAPSHOT = "snapshot"
    EVENTS = "events"
    """Node events by sequence, 8 bytes big-endian."""
    EVENT_INDEX = "event_index"
    """Subject and sequence of each event that has a subject."""
    SERIES_SECONDS = "series_seconds"
    """Per-second metrics by the start of their minute, in Unix seconds, 8 bytes big-endian."""
    SERIES_MEANS = "series_means"
    """Mean and peak of each minute, with the same keys."""


Handles = Mapping[Database, "lmdb._Database"]  # noqa: SLF001 - the binding has no public name for it


class ReadView:
    """A consistent snapshot of the store, valid only inside the function that receives it."""

    def __init__(self, transaction: lmdb.Transaction[bytes], handles: Handles) -> None:
        self._transaction = transaction
        self._handles = handles

    def get(self, database: Database, key: bytes) -> bytes | None:
        """Return the value of `key`, or None."""
        return self._transaction.get(key, db=self._handles[database])

    def scan(self, database: Database, start: bytes = b"", stop: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        """Yield keys and values from `start` (inclusive) to `stop` (exclusive) in ascending order."""
        with self._transaction.cursor(self._handles[database]) as cursor:
            if not (cursor.set_range(start) if start else cursor.first()):
                return
            for key, value in cursor.iternext(keys=True, values=True):
                if stop is not None and key >= stop:
                    return
                yield key, value

    def scan_back(
        self, database: Database, start: bytes = b"", stop: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        """Like `scan`, in descending order."""
        with self._transaction.cursor(self._handles[database]) as cursor:
            is_placed = cursor.last() if stop is None else cursor.set_range(stop)
            if stop is not None:
                # `set_range` finds the first key at or above `stop`, and fails if there is none.
                is_placed = cursor.prev() if is_placed else cursor.last()
            if not is_placed:
                return
            for key, value in cursor.iterprev(keys=True, values=True):
                if key < start:
                    return
                yield key, value

    def first_key(self, database: Database) -> bytes | None:
        """Return the lowest key, or None if the database is empty."""
        with self._transaction.cursor(self._handles[database]) as cursor:
            return cursor.key() if cursor.first() else None

    def last_key(self, database: Database) -> bytes | None:
        """Return the highest key, or None if the database is empty."""
        with self._transaction.cursor(self._handles[database]) as cursor:
            return cursor.key() if cursor.last() else None

    def count(self, database: Database) -> int:
        """Return the number of keys."""
        return self._transaction.stat(self._handles[database])["entries"]

    def used_bytes(self, *databases: Database) -> int:
        """Return the size of the pages of `databases`, or of all databases by default."""
        total = 0
        for database in databases or tuple(Database):
            stat = self._transaction.stat(self._handles[database])
            total += (stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"]) * stat["psize"]
        return total


class WriteView(ReadView):
    """A read-write transaction, which sees its own changes."""

    def __init__(self, transaction: lmdb.Transaction[bytes], handles: Handles) -> None:
        super().__init__(transaction, handles)
        self._puts = 0
        self._put_bytes = 0

    def growth_bytes_max(self, page_bytes: int) -> int:
        """Return an upper bound on how much the puts have added to `used_bytes`.

        A value takes overflow pages or space in a leaf, rounded up. Each put may also split one page per tree level,
        plus the root.
        """
        return self._put_bytes + self._puts * (_LEVELS_MAX + 2) * page_bytes

    def put(self, database: Database, key: bytes, value: bytes) -> None:
        """Set `key` (1 to 511 bytes) to `value`."""
        assert 1 <= len(key) <= KEY_BYTES_MAX, f"a key of {len(key)} bytes in {database.value}: {key[:40]!r}"
        self._puts += 1
        self._put_bytes += len(key) + len(value)
        self._transaction.put(key, value, db=self._handles[database])

    def delete(self, database: Database, key: bytes) -> bool:
        """Delete `key` and return whether it existed."""
        return self._transaction.delete(key, db=self._handles[database])

    def delete_range(self, database: Database, start: bytes = b"", stop: bytes | None = None) -> int:
        """Delete the keys from `start` (inclusive) to `stop` (exclusive) and return their number."""
        removed = 0
        with self._transaction.cursor(self._handles[database]) as cursor:
            is_placed = cursor.set_range(start) if start else cursor.first()
            while is_placed and (stop is None or cursor.key() < stop):
                cursor.delete()  # advances to the next key
                removed += 1
                is_placed = cursor.key() != b""
        return removed
