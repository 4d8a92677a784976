"""Store a standby's journal in one file, whose records have the format of the Raft log's. Every function blocks."""

import os
from pathlib import Path
from typing import Final

import msgspec

from node.app_data.replication.messages import Increment
from node.runtime.volume_directory import write_durably
from node.store.raft_log_records import STEP_BYTES, VERSION, check_tail, encode_record, read_records
from orca.errors import ConflictError
from orca.host.atomic_files import sync_directory

_INCREMENTS: Final = 1
"""The only kind of record. It has the increments of one offer."""
_decoder: Final = msgspec.msgpack.Decoder(tuple[Increment, ...])


class JournalFile:
    """The journal of a member of the group `group_id`. Raises OSError."""

    def __init__(self, path: Path, group_id: str) -> None:
        self._path = path
        self._id = group_id.encode()
        self._is_directory_synced = False

    def move_from(self, earlier: Path) -> None:
        """Take over the file at `earlier`, if there is one. Releases up to 0.6.0 kept every journal in the pool."""
        if earlier == self._path or not earlier.exists():
            return
        write_durably(self._path, earlier.read_bytes())
        earlier.unlink()
        sync_directory(earlier.parent)  # if it came back after a crash, it would replace later increments

    def read(self) -> tuple[Increment, ...]:
        """Return its increments. Raises ConflictError if some are lost.

        A record that a crash has interrupted is left out. It confirmed nothing, since it was never synced.
        """
        try:
            content = self._path.read_bytes()
        except FileNotFoundError:
            return ()

        increments: list[Increment] = []
        end = 0
        for record in read_records(content, self._id):
            if record.version != VERSION or record.kind != _INCREMENTS:
                raise ConflictError(f"the record at byte {end} is from a later release")
            increments += _decoder.decode(record.body)
            end = record.end

        # The check expects a file that grows in steps, where zeros stand for what was not written.
        padding = bytes(STEP_BYTES - len(content) % STEP_BYTES)
        corruption = check_tail(content + padding, self._id, end)
        if corruption:
            raise ConflictError(corruption)
        return tuple(increments)

    def append(self, increments: tuple[Increment, ...], *, is_first: bool) -> int:
        """Add increments, and return their size once they are on disk. The first ones replace all that the file had."""
        flags = os.O_WRONLY | os.O_CREAT | (os.O_TRUNC if is_first else os.O_APPEND)
        with os.fdopen(os.open(self._path, flags, 0o600), "wb") as file:
            place = file.seek(0, os.SEEK_END)
            size_bytes = file.write(encode_record(self._id, place, _INCREMENTS, msgspec.msgpack.encode(increments)))
            file.flush()
            os.fdatasync(file.fileno())

        if not self._is_directory_synced:
            sync_directory(self._path.parent)
            self._is_directory_synced = True
        return size_bytes

    def clear(self) -> None:
        """Drop increments that are obsolete. A crash may bring them back, so this needs no sync."""
        if self._path.exists():
            os.truncate(self._path, 0)
