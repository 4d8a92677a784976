"""Give a portable build of Python the Linux calls that Orca's first releases expect. It is appended to their code."""

import ctypes
import os
import signal

_LIBC = ctypes.CDLL(None, use_errno=True)


def _checked(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


if not hasattr(os, "memfd_create"):
    os.MFD_CLOEXEC = 1
    os.RWF_APPEND = 16
    os.memfd_create = lambda name, flags=1: _checked(_LIBC.memfd_create(name.encode(), flags))
    os.pidfd_open = lambda pid, flags=0: _checked(_LIBC.pidfd_open(pid, flags))
    signal.pidfd_send_signal = lambda process, number: _checked(_LIBC.pidfd_send_signal(process, number, None, 0))
