"""What a node has of the replicated state, read from its data directory: it is packed there, so that nothing in it is
found by looking at the files."""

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
"""Of a snapshot: what it is, its format, the checksum and the schema."""


def unpacked(snapshot: bytes) -> bytes:
    """What lies packed behind the head of `snapshot`."""
    return zlib.decompress(snapshot[HEAD_BYTES:])


@contextlib.contextmanager
def open_log(data: Path) -> Iterator[FileLogStore]:
    """The log in the data directory of a node that does not run."""
    with (
        DataDirectory.open(data) as directory,
        Environment.open(directory) as environment,
        FileLogStore.open(environment) as log,
    ):
        yield log


def kept_log(data: Path, copy: Path, pid: int) -> LoadedLog:
    """The log of the node `pid`, from a copy of its data directory that is made while it stands still."""
    os.kill(pid, signal.SIGSTOP)
    try:
        shutil.copytree(data, copy, ignore=lambda _, names: [name for name in names if name.endswith(".sock")])
    finally:
        os.kill(pid, signal.SIGCONT)
    with open_log(copy) as log:
        return log.load()


def state_in(log: LoadedLog) -> ClusterState:
    """The state that `log` leads to."""
    state = ClusterState() if log.snapshot is None else decode_snapshot(log.snapshot.payload)
    for entry in log.entries:
        if entry.kind is EntryKind.NORMAL and entry.payload:
            apply(state, entry.index, decode_command(entry.payload))
    return state


def clear_text(log: LoadedLog) -> bytes:
    """All that `log` says, and the state that it leads to, as one text to be searched."""
    return b"\0".join((unpacked(encode_snapshot(state_in(log))), *(entry.payload for entry in log.entries)))
