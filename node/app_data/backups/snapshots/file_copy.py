"""A copy of a directory that is cheap to bring up to date.

A file is read again only if its status has changed, or if a write could have left that as it was: timestamps are
coarse, and a write to a memory-mapped page that is already dirty updates none.
"""

import os
import tarfile
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from node.app_data.backups.snapshots.disk_budget import DiskBudget
from node.app_data.backups.snapshots.file_listing import FileState, Listing, list_files, opened, tracks_mapped_writes
from node.app_data.backups.snapshots.spool import BLOCK_BYTES, Slot, Spool, read_chunks
from node.app_data.backups.tar_summary import HEAD_BYTES, TarSummary, shown_path
from node.app_data.backups.thread_streams import stream_from_thread
from node.runtime.volume_directory import sync_file_system

if TYPE_CHECKING:
    from orca.backups.encryption import Sink

MARGIN_NS: Final = 2 * 10**9
"""Covers coarse timestamps, and a write that was under way when the flush began."""
IDLE_FILES_S: Final = 1200.0
"""How long to copy files that are not changing. The reader of a backup waits only an hour for its first byte."""
_CAPABILITY: Final = "security.capability"


@dataclass(slots=True)
class _Copied:
    """`state` is the file's status before it was read. Unless it `is_settled`, it may change without a new one."""

    slot: Slot
    claimed_bytes: int
    state: FileState | None = None
    is_settled: bool = False
    capability: bytes = b""


class FileCopy:
    """A copy of `root`, which has no links in its path. Methods raise OSError.

    `is_mappable` says that a process may have mapped the files into memory.
    """

    def __init__(self, root: Path, spool_directory: Path | None, budget: DiskBudget, *, is_mappable: bool) -> None:
        self._root, self._budget, self._is_mappable = root, budget, is_mappable
        self._spool = Spool(spool_directory)
        self._listing: Listing = {}
        self._copied: dict[str, _Copied] = {}
        self._settled_before_ns = 0
        self._prefers_clones = False
        self._idle_files_until = time.monotonic() + IDLE_FILES_S
        self.problem = ""

    def close(self) -> None:
        """Free the space."""
        self._spool.close()

    async def flush(self) -> None:
        """Make sure that every later write changes the status of its file, where the file system allows that."""
        began_ns = time.time_ns()
        if self._is_mappable:
            if not await trio.to_thread.run_sync(tracks_mapped_writes, self._root):
                return
            await trio.to_thread.run_sync(sync_file_system, self._root, abandon_on_cancel=True)
        self._settled_before_ns = began_ns - MARGIN_NS

    async def refresh(self) -> bool:
        """Bring the copy up to date, and return whether anything had changed."""
        return await trio.to_thread.run_sync(self._refresh)

    def prefer_clones(self) -> None:
        """Let the next refresh clone the files that it would compare. That is faster, but counts as a change."""
        self._prefers_clones = True

    async def is_current(self) -> bool:
        """Return whether every status is as the last refresh found it."""
        return await trio.to_thread.run_sync(list_files, self._root) == self._listing

    async def summarize(self) -> TarSummary:
        """Describe the copy."""
        return await trio.to_thread.run_sync(self._summarize)

    def open(self) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Stream the copy as a tar. Sets `problem` if a file that had no room in it has changed."""
        return stream_from_thread(self._write)

    def _refresh(self) -> bool:
        listing = list_files(self._root)
        has_changed, self._listing, self.problem = listing != self._listing, listing, ""
        outdated = [
            (name, state)
            for name, state in listing.items()
            if state.has_content
            if (copied := self._copied.get(name)) is None or copied.state != state or not copied.is_settled
        ]
        for name, state in sorted(outdated, key=lambda pair: -pair[1].ctime_ns):
            is_settled = state.ctime_ns < self._settled_before_ns
            if (copied := self._make_room(name, state.size, is_urgent=not is_settled)) is not None:
                has_changed |= self._copy(name, state, copied)
                copied.is_settled = is_settled
            elif not is_settled:
                self.problem = f"the node's data directory has no room for a copy of {shown_path(name)}"
        self._prefers_clones = False
        return has_changed

    def _make_room(self, name: str, size: int, *, is_urgent: bool) -> _Copied | None:
        needed, copied = size + -size % BLOCK_BYTES, self._copied.pop(name, None)
        if copied is not None and size <= copied.slot.capacity_bytes:
            if not self._budget.take(max(0, needed - copied.claimed_bytes)):
                return None
            copied.claimed_bytes = max(needed, copied.claimed_bytes)
        elif (is_urgent or time.monotonic() < self._idle_files_until) and self._budget.take(
            needed, is_urgent=is_urgent
        ):
            copied = _Copied(self._spool.allocate(size), needed)
        else:
            return None
        self._copied[name] = copied
        return copied

    def _copy(self, name: str, state: FileState, copied: _Copied) -> bool:
        """Return whether the file differed from its copy. A clone cannot tell, so it counts as a difference."""
        is_new, copied.state = copied.state != state or self._prefers_clones, None
        with opened(self._root, name) as descriptor:
            if descriptor is None:
                return True
            cloned_bytes = self._spool.clone(copied.slot, descriptor, state.size) if is_new else 0
            has_differed = self._spool.update(copied.slot, descriptor, state.size, cloned_bytes)
            copied.state, copied.capability = state, _capability(descriptor)
        return is_new or has_differed

    def _summarize(self) -> TarSummary:
        summary = TarSummary()
        for name, state in self._listing.items():
            trio.from_thread.check_cancelled()
            head = b""
            if state.has_content and name in self._copied:
                head = next(self._spool.read(self._copied[name].slot, min(state.size, HEAD_BYTES)))
            elif state.has_content:
                with opened(self._root, name) as descriptor:
                    head = b"" if descriptor is None else os.pread(descriptor, HEAD_BYTES, 0)
            summary.add(state.header(name), head)
        return summary

    def _write(self, sink: Sink) -> None:
        missing = set[str]()
        for name, state in self._listing.items():
            entry = state.header(name)
            if entry.islnk() and entry.linkname in missing:
                continue
            if not state.has_content:
                _write_entry(sink.write, entry, iter(()), b"")
            elif (copied := self._copied.get(name)) is None:
                if not self._write_in_place(sink.write, entry, state):
                    missing.add(name)
            elif copied.state is None:  # it vanished in a pass that found changes
                missing.add(name)
            else:
                _write_entry(sink.write, entry, self._spool.read(copied.slot, state.size), copied.capability)
        sink.write(bytes(2 * tarfile.BLOCKSIZE))

    def _write_in_place(self, write: Callable[[bytes], object], entry: tarfile.TarInfo, state: FileState) -> bool:
        with opened(self._root, entry.name) as descriptor:
            if descriptor is not None:
                entry.size = os.fstat(descriptor).st_size
                _write_entry(write, entry, read_chunks(descriptor, entry.size), _capability(descriptor))
            if descriptor is None or FileState.of(os.fstat(descriptor)) != state:
                name = shown_path(entry.name)
                self.problem = f"{name} changed, and the node's data directory had no room for a copy of it"
        return descriptor is not None


def _capability(descriptor: int) -> bytes:
    """Return the one extended attribute that Docker's archives have too."""
    with suppress(OSError):
        return os.getxattr(descriptor, _CAPABILITY)
    return b""


def _write_entry(
    write: Callable[[bytes], object], entry: tarfile.TarInfo, content: Iterator[bytes], capability: bytes
) -> None:
    if capability:
        entry.pax_headers = {f"SCHILY.xattr.{_CAPABILITY}": capability.decode(errors="surrogateescape")}
    write(entry.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape"))
    for chunk in content:
        write(chunk)
    write(bytes(-entry.size % tarfile.BLOCKSIZE))
