"""Archive a discarded Raft log in human-readable files."""

import os
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import msgspec

from consensus.log_store_interface import Entry, EntryKind, LoadedLog, decode_membership
from consensus.state.commands import decode_command
from node.store.node_identity import give_up_founding
from node.store.raft_log_store import FileLogStore
from orca.errors import OrcaError, StoreFullError
from orca.host.atomic_files import sync_directory
from orca.model.units import WallMs

FOLDER: Final = "set-aside"
KEPT_MAX: Final = 8
"""The number of archives kept; older ones are deleted."""


class LogArchiver:
    """Archives `log` under `directory` and then empties it. Its methods block."""

    def __init__(self, log: FileLogStore, directory: Path) -> None:
        self._store = log
        self._directory = directory / FOLDER

    def set_aside(self, at_ms: WallMs) -> str:
        """Archive and reset the log, and return the archive's path.

        The archive is JSON Lines: a summary, then one line per entry. Any snapshot is saved next to it. Raises
        StoreFullError, leaving the log unchanged.
        """
        loaded = self._store.load()
        path = self._directory / f"log-{at_ms}.jsonl"
        try:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            if loaded.snapshot is not None:
                _write(path.with_suffix(".snapshot"), iter((loaded.snapshot.payload,)))
            _write(path, _lines(loaded))
            sync_directory(self._directory)
        except OSError as error:
            raise StoreFullError(f"cannot archive the log to {path}: {error.strerror or error}") from error
        # A founder with an empty log would bootstrap a new Raft group.
        give_up_founding(self._store.environment)
        self._store.reset()
        self._drop_old(path)
        return str(path)

    def _drop_old(self, latest: Path) -> None:
        """Delete the oldest archives. `latest` stays even if the clock was set back, so that its name sorts first."""
        archives = sorted(self._directory.glob("log-*.jsonl"), key=lambda path: (path == latest, path))
        for old in archives[:-KEPT_MAX]:
            old.with_suffix(".snapshot").unlink(missing_ok=True)
            old.unlink(missing_ok=True)


def _write(path: Path, pieces: Iterator[bytes]) -> None:
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
        for piece in pieces:
            file.write(piece)
        file.flush()
        os.fsync(file.fileno())


def _lines(loaded: LoadedLog) -> Iterator[bytes]:
    meta = None if loaded.snapshot is None else loaded.snapshot.meta
    yield _line(
        {
            "hard_state": msgspec.to_builtins(loaded.hard_state),
            "snapshot": msgspec.to_builtins(meta),
            "commit_index": loaded.commit_index,
            "last_index": loaded.last_index,
        }
    )
    for entry in loaded.entries:
        yield _line({"index": entry.index, "term": entry.term, **_content(entry)})


def _content(entry: Entry) -> dict[str, Any]:
    """Decode the entry's payload, falling back to base64."""
    if not entry.payload:
        return {"kind": "no-op"}
    try:
        if entry.kind is EntryKind.MEMBERSHIP:
            return {"kind": "membership", "membership": msgspec.to_builtins(decode_membership(entry.payload))}
        return {"kind": "command", "command": msgspec.to_builtins(decode_command(entry.payload))}
    except ValueError, OrcaError:
        return {"kind": "bytes", "base64": b64encode(entry.payload).decode()}


def _line(document: dict[str, Any]) -> bytes:
    return msgspec.json.encode(document) + b"\n"
