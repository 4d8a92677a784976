"""Loop devices belong to the shared kernel, so they outlive the host that attached them."""

import contextlib
import errno
import fcntl
import os
import struct
from pathlib import Path

from tests.support.waiting import until

LOOP_CLR_FD = 0x4C01
LOOP_GET_STATUS64 = 0x4C05
LOOP_INFO64 = struct.Struct("QQ216x")
"""Starts with the device and the inode of the backing file."""


def release_loop_devices(device, inode=None):
    """Detach the loop devices of one file, or of all files on `device`, and wait until the kernel has let go of them.

    The kernel does so only when no file system on them is mounted anywhere.
    """

    def is_released():
        attached = [Path("/dev", one.parent.name) for one in Path("/sys/block").glob("loop*/loop")]
        detached = [path for path in attached if _detach_if_backed_by(path, device, inode)]
        return not detached

    until(is_released, f"the loop devices on device {os.major(device)}:{os.minor(device)} are released")


def _detach_if_backed_by(path, device, inode):
    """While the loop device is open, nobody else can attach another file to it."""
    with contextlib.ExitStack() as stack:
        try:
            loop = stack.enter_context(path.open("rb", buffering=0))
            its_device, its_inode = LOOP_INFO64.unpack(fcntl.ioctl(loop, LOOP_GET_STATUS64, bytes(LOOP_INFO64.size)))
        except OSError as error:
            if error.errno in {errno.ENXIO, errno.ENOENT}:  # it has been detached since the listing
                return False
            raise
        is_match = its_device == device and inode in {None, its_inode}
        if is_match:
            fcntl.ioctl(loop, LOOP_CLR_FD)
        return is_match
