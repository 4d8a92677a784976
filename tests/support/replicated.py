"""Read the replicated state from a data directory. It is compressed, so searching the files would find nothing."""

import contextlib
import os
import shutil
import signal
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from consensus.log_store_interface import EntryKind, LoadedLog
from consensus.state.apply import apply
from consensus.state.cluster import ClusterState
from consensus.state.commands import decode_command
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from node.store.raft_log_store import FileLogStore

MAGIC: Final = b"orca-state"
HEAD_BYTES: Final = len(MAGIC) + 1 + 32 + 4
"""A snapshot's header: magic, format, checksum and schema."""


def unpacked(snapshot: bytes) -> bytes:
    """Return the decompressed body of `snapshot`."""
    return zlib.decompress(snapshot[HEAD_BYTES:])


@contextlib.contextmanager
def open_log(data: Path) -> Iterator[FileLogStore]:
    """Open the log in the data directory of a stopped node."""
    with (
        DataDirectory.open(data) as directory,
        Environment.open(directory) as environment,
        FileLogStore.open(environment) as log,
    ):
        yield log


def kept_log(data: Path, copy: Path, pid: int) -> LoadedLog:
    """Load the log of the node `pid` from a copy of its data directory, made while it is paused."""
    os.kill(pid, signal.SIGSTOP)
    try:
        shutil.copytree(data, copy, ignore=lambda _, names: [name for name in names if name.endswith(".sock")])
    finally:
        os.kill(pid, signal.SIGCONT)
    with open_log(copy) as log:
        return log.load()


def state_in(log: LoadedLog) -> ClusterState:
    """Return the state that results from `log`."""
    state = ClusterState() if log.snapshot is None else decode_snapshot(log.snapshot.payload)
    for entry in log.entries:
        if entry.kind is EntryKind.NORMAL and entry.payload:
            apply(state, entry.index, decode_command(entry.payload))
    return state


def clear_text(log: LoadedLog) -> bytes:
    """Return the entries of `log` and the resulting state as one searchable text."""
    return b"\0".join((unpacked(encode_snapshot(state_in(log))), *(entry.payload for entry in log.entries)))
