"""Find the files that are the app's, although their bytes are still those that were sent. Blocks, and raises OSError.

A database can go on for days without changing its main file, because its writes are in a journal beside that file or in
memory. With another main file under it, it is corrupt. So a file is the app's if a program has it open for writing, or
if it has a *companion*: an entry that the server has put into its directory, and whose name is derived from its own.

No particular name counts, because every database has its own. Editors and compilers derive names too, though, and they
do so from text. So a binary file has the benefit of every doubt, and `_is_companion_of_text` asks for more.
"""

import bisect
import fcntl
import os
import signal
import stat
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from node.app_data.backups.destination_checks import is_network_path
from node.app_data.volumes.sent_files.changes import AppFile, Changes, is_same_content, parents_of
from node.app_data.volumes.sent_files.directory import SentDirectory, opened
from orca.host.safe_paths import Directory, UntrustedLinkError
from orca.model.sources.sent_files import Manifest

_SAMPLE_BYTES: Final = 2**16
_PROGRAM_STARTS: Final = (b"#!", b"\x7fELF")
"""What the kernel can execute. A program often names its log or its database after itself."""


class _Sample(NamedTuple):
    """The start of a regular file, and when it was last written."""

    content: bytes
    written_at_ns: int

    @property
    def is_binary(self) -> bool:
        return b"\0" in self.content  # as git decides


def is_open_for_writing(path: Path) -> bool:
    """Return whether any process can write to the file at `path` through a descriptor or a memory mapping.

    The kernel grants a read lease only if none can, in whichever container. It gives no answer to a node that neither
    is root nor owns the file, and a network file system denies leases for other reasons too.
    """
    try:
        with opened(path) as descriptor:
            # A writer that comes before the descriptor is closed raises a signal, and the default, SIGIO, is fatal.
            fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)
            fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_RDLCK)
            fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)
    except BlockingIOError:
        return not is_network_path(path, Path("/proc/mounts").read_text(errors="replace"))
    except OSError:
        return False
    return False


class AppFileSearch:
    """Searches the directory or single file at `root`, which has got one of the versions in `sent`."""

    def __init__(self, root: Path, sent: Sequence[Manifest]) -> None:
        self._root = root
        self._sent = sent
        sent_paths = {path for manifest in sent for path in manifest.files}
        self._sent_directories = {directory for path in sent_paths for directory in parents_of(path)}
        self._entries_of = cache(self._list)

    def affected_by(self, changes: Changes) -> list[AppFile]:
        """Return the files of the app that `changes` would replace, delete, or give a foreign companion."""
        found = {}
        for path in (*changes.replaced, *changes.deletions):
            if is_open_for_writing(self._full(path)):
                found[path] = AppFile(path)
            elif companion := self._companion_of(path):
                found[path] = AppFile(path, companion)

        # The journal of a laptop's database would be applied to the server's.
        for path in changes.writes.keys() - found.keys():
            if database := self._database_of(path):
                found[path] = AppFile(path, database)
        return list(found.values())

    def _companion_of(self, path: bytes) -> bytes | None:
        directory, _, name = path.rpartition(b"/")
        if not name:
            return None  # the app cannot create anything beside a file that is mounted by itself
        neighbours = (_join(directory, entry) for entry in self._named_alike(directory, name))
        candidates = [other for other in neighbours if other != path and self._is_from_server(other)]
        sample = self._sample(path) if candidates else None
        if sample is None or sample.content.startswith(_PROGRAM_STARTS):
            return None
        if sample.is_binary:
            return candidates[0]
        return next((other for other in candidates if self._is_companion_of_text(other, path, sample)), None)

    def _named_alike(self, directory: bytes, name: bytes) -> list[bytes]:
        """Return the entries that extend `name`, or that are equal to it up to the first dot. They may be hidden."""
        stem = name.lstrip(b".").partition(b".")[0]
        entries = self._entries_of(directory)
        found = []
        for index in range(bisect.bisect_left(entries, stem, key=_unhidden), len(entries)):
            visible = _unhidden(entries[index])
            if not visible.startswith(stem):
                break
            if visible.startswith(stem + b".") or _extends(visible, _unhidden(name)):
                found.append(entries[index])
        return found

    def _is_companion_of_text(self, other: bytes, path: bytes, text: _Sample) -> bool:
        """`app.py` is not the app's for an `app.log`, for the swap file of an editor that is gone, or for a copy."""
        name, other_name = path.rpartition(b"/")[2], other.rpartition(b"/")[2]
        if not _extends(other_name, name):
            return _extends(_unhidden(other_name), name) and is_open_for_writing(self._full(other))

        sample = self._sample(other)
        if sample is None or is_open_for_writing(self._full(other)):
            return True
        if sample.written_at_ns < text.written_at_ns:
            return False  # it was made for an earlier version
        lines = set(sample.content.splitlines())
        is_copy = 2 * len(lines & set(text.content.splitlines())) > len(lines)
        return not is_copy

    def _database_of(self, path: bytes) -> bytes | None:
        """Return the binary file of the app whose companion the file at `path` would be."""
        directory, _, name = path.rpartition(b"/")
        for length in range(1, len(name)):
            if not _extends(name, name[:length]) or not self._has_entry(directory, name[:length]):
                continue
            other = _join(directory, name[:length])
            sample = self._sample(other)
            if sample is None or not sample.is_binary or sample.content.startswith(_PROGRAM_STARTS):
                continue
            if self._is_from_server(other) or is_open_for_writing(self._full(other)):
                return other
        return None

    def _is_from_server(self, path: bytes) -> bool:
        """Return whether the server has made or changed the entry at `path`."""
        versions = [manifest.files[path] for manifest in self._sent if path in manifest.files]
        if not versions:
            return path not in self._sent_directories
        present = SentDirectory(self._root).inspect(path)
        return not any(is_same_content(present, version) for version in versions)

    def _has_entry(self, directory: bytes, name: bytes) -> bool:
        entries = self._entries_of(directory)
        first = bisect.bisect_left(entries, _unhidden(name), key=_unhidden)
        return name in entries[first : bisect.bisect_right(entries, _unhidden(name), key=_unhidden)]

    def _list(self, directory: bytes) -> list[bytes]:
        """Return the names in `directory`, in their order without leading dots."""
        try:
            with Directory(self._full(directory)) as listed:
                return sorted((os.fsencode(entry.name) for entry in listed.pinned.iterdir()), key=_unhidden)
        except FileNotFoundError, NotADirectoryError, UntrustedLinkError:  # the update is yet to create it
            return []

    def _sample(self, path: bytes) -> _Sample | None:
        """Return None unless there is a regular file at `path` that the node can read."""
        with suppress(OSError), opened(self._full(path), os.O_PATH) as descriptor:
            status = os.fstat(descriptor)
            if stat.S_ISREG(status.st_mode):
                with Path(f"/proc/self/fd/{descriptor}").open("rb") as file:
                    return _Sample(file.read(_SAMPLE_BYTES), status.st_mtime_ns)
        return None

    def _full(self, path: bytes) -> Path:
        return self._root / os.fsdecode(path)


def _extends(longer: bytes, name: bytes) -> bool:
    """Return whether `longer` is `name`, a separator, and at least one more character."""
    rest = longer[len(name) :]
    return longer.startswith(name) and len(rest) > 1 and not rest[:1].isalnum()


def _unhidden(name: bytes) -> bytes:
    return name.lstrip(b".")


def _join(directory: bytes, name: bytes) -> bytes:
    return directory + b"/" + name if directory else name
