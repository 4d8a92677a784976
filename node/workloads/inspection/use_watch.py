"""Record what one run of a rehearsal does to the files in its volumes, however briefly it opens them."""

import os
from collections import defaultdict
from contextlib import suppress
from pathlib import Path, PurePosixPath

from node.core.host.file_watch import FileWatch, Use
from node.workloads.inspection.data_use import FileUse
from node.workloads.inspection.top_directories import top_directories


class UseWatch:
    """Watches the `volumes` of a project that is stopped now. Every method blocks and raises OSError."""

    def __init__(self, volumes: Path) -> None:
        self._volumes = volumes
        self._uses: defaultdict[int, Use] = defaultdict(lambda: Use(0))
        """By inode, because an event has its path in a container."""
        self._first_files = self._list_files()
        self._watch = FileWatch(Use.OPENED | Use.READ | Use.MODIFIED | Use.CLOSED_AFTER_WRITING)
        try:
            for directory, _ in top_directories(volumes):
                self._watch.add_directory(directory)
        except OSError:
            self.close()
            raise

    def use_so_far(self) -> FileUse:
        """Return what the run has done."""
        for use, descriptor in self._watch.take_events():
            self._uses[os.fstat(descriptor).st_ino] |= use

        written = set()
        for path, status in self._list_files().items():
            first = self._first_files.get(path)
            is_new = first is None or first.st_ino != status.st_ino
            if is_new or self._uses[status.st_ino] & (Use.MODIFIED | Use.CLOSED_AFTER_WRITING):
                written.add(path)

        filled = {path: status.st_ino for path, status in self._first_files.items() if status.st_size}
        untouched = {path for path, inode in filled.items() if not self._uses[inode] and self._is_at(path, inode)}
        return FileUse(
            read=frozenset(path for path, inode in filled.items() if Use.READ in self._uses[inode]),
            written=frozenset(written),
            untouched=frozenset(untouched),
            touched=frozenset(filled.keys() - untouched),
        )

    def close(self) -> None:
        """Stop watching. Until then, the space of the volumes cannot be freed."""
        self._watch.close()

    def _list_files(self) -> dict[PurePosixPath, os.stat_result]:
        statuses = {}
        for _, files in top_directories(self._volumes):
            for file in files:
                with suppress(FileNotFoundError):
                    statuses[PurePosixPath(file.relative_to(self._volumes))] = file.lstat()
        return statuses

    def _is_at(self, path: PurePosixPath, inode: int) -> bool:
        with suppress(FileNotFoundError, NotADirectoryError):
            return (self._volumes / path).lstat().st_ino == inode
        return False
