"""A host's own ext4 file system, which can fill up, hang, lose unsynced writes and return to a snapshot."""

import contextlib
import fcntl
import os
import shutil
import struct
import subprocess

from tests.support.hosts.loop_devices import release_loop_devices
from tests.support.waiting import until

SIZE = "16G"
"""The image is sparse, and a preallocated file takes no space in it."""
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2


def _run(*command):
    subprocess.run(command, check=True, capture_output=True)


class Disk:
    def __init__(self, directory):
        self._directory = directory
        self._image = directory.with_suffix(".img")
        self._snapshot = directory.with_suffix(".snapshot")
        self._filler = directory / "filler"

    @contextlib.contextmanager
    def mounted(self):
        _run("mkfs.ext4", "-q", "-m", "0", self._image, SIZE)
        self._mount()
        try:
            yield self
        finally:
            self._unmount()

    def _mount(self):
        self._directory.mkdir()
        _run("mount", "-o", "loop,discard,noinit_itable", self._image, self._directory)

    def _unmount(self):
        """Return when the kernel has forgotten this file system, and those in files on it."""
        release_loop_devices(self._directory.stat().st_dev)
        _run("umount", "--lazy", self._directory)
        self._directory.rmdir()  # this also unmounts it in mount namespaces that have inherited it
        image = self._image.stat()
        release_loop_devices(image.st_dev, image.st_ino)

    def sync(self):
        _run("sync", "--file-system", self._directory)

    def cut_power(self):
        """Store nothing more, neither cached data nor the journal. All access fails until `remount`."""
        descriptor = os.open(self._directory, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(descriptor)
        self.thaw()  # a process that waits for a frozen disk cannot be killed

    def remount(self):
        """The host must be powered off."""
        self._unmount()
        self._mount()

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
        self._unmount()
        self._snapshot.replace(self._image)
        self._mount()
