"""A host's own ext4 file system, which can fill up, hang, and return to a snapshot without affecting anything else."""

import contextlib
import os
import shutil
import subprocess

from tests.support.waiting import until

SIZE = "4G"


def _run(*command):
    subprocess.run(command, check=True, capture_output=True)


class Disk:
    def __init__(self, host):
        self._directory = host.directory
        self._image = host.directory.with_suffix(".img")
        self._snapshot = host.directory.with_suffix(".snapshot")
        self._filler = host.directory / "filler"

    @contextlib.contextmanager
    def mounted(self):
        self._directory.mkdir()
        _run("mkfs.ext4", "-q", "-m", "0", self._image, SIZE)
        self._mount()
        try:
            yield self
        finally:
            _run("umount", "--lazy", self._directory)

    def _mount(self):
        _run("mount", "-o", "loop,discard", self._image, self._directory)

    def fill(self):
        """Leave no free block. Space that is freed later stays free."""

        def is_full():
            with self._filler.open("ab") as file, contextlib.suppress(OSError):
                os.posix_fallocate(file.fileno(), file.tell(), max(1, shutil.disk_usage(self._directory).free))
            return not shutil.disk_usage(self._directory).free

        until(is_full, f"{self._directory} is full")

    def refill(self):
        """If it was filled, take the space that has been freed since."""
        if self._filler.exists():
            self.fill()

    def free(self):
        self._filler.unlink()

    def freeze(self):
        """Make every write wait, as on a network disk that has stopped responding."""
        _run("fsfreeze", "--freeze", self._directory)

    def thaw(self):
        """Do nothing unless it is frozen."""
        subprocess.run(["fsfreeze", "--unfreeze", self._directory], capture_output=True, check=False)

    def take_snapshot(self):
        self.freeze()
        try:
            _run("cp", "--sparse=always", self._image, self._snapshot)
        finally:
            self.thaw()

    def restore_snapshot(self):
        """The host must be powered off."""
        _run("umount", "--lazy", self._directory)
        self._snapshot.replace(self._image)
        self._mount()
