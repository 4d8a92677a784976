"""Make the `orca` command believe that it runs on macOS or Windows.

This hides what those systems lack from Orca's own code. It cannot imitate their kernels, file systems or programs.
`simulate` copies this file to where Python loads it at startup, so it imports nothing from the tests.
"""

import errno
import importlib
import os
import re
import sys
from pathlib import Path

LINUX_ONLY_NAMES = {
    "os": r"O_(PATH|TMPFILE|NOATIME|DIRECT)|memfd_create|pidfd_open|eventfd\w*|splice|copy_file_range|fdatasync|pipe2"
    r"|posix_f\w+|\w+xattr|sched_[gs]et\w+|[gs]etres[ug]id|getrandom|setns|unshare",
    "socket": r"SO_(PEERCRED|PASSCRED|MARK|BINDTODEVICE)|TCP_(KEEPIDLE|USER_TIMEOUT|CORK|QUICKACK|INFO)"
    r"|AF_(NETLINK|PACKET)|SOCK_(CLOEXEC|NONBLOCK)|MSG_MORE",
    "signal": r"pidfd_send_signal|sigtimedwait|sigwaitinfo|SIGRTM\w+|SIGPWR",
    "fcntl": r"F_[GS]ETPIPE_SZ|F_\w+_SEALS",
    "time": r"CLOCK_BOOTTIME",
    "resource": r"prlimit",
}
LIBRARIES = ("trio", "urllib.request", "shutil", "uuid", "ctypes.util", "zoneinfo", "concurrent.futures.thread")
"""They choose their implementation on import, and must get the one that works on this machine."""


def simulate(system, directory):
    """Make `orca` behave as on `macos` or `windows` whenever `directory` is on PYTHONPATH."""
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "sitecustomize.py").write_text(f"{Path(__file__).read_text()}\n_start(_become_{system})\n")
    return directory


def _start(become):
    if Path(sys.argv[0]).name in {"orca", "git-remote-orca"}:
        for library in LIBRARIES:
            importlib.import_module(library)
        become()


def _become_macos():
    for module_name, pattern in LINUX_ONLY_NAMES.items():
        module = importlib.import_module(module_name)
        for name in dir(module):
            if re.fullmatch(pattern, name):
                delattr(module, name)
    sys.modules["shutil"]._copyxattr = lambda *arguments, **keywords: None
    importlib.import_module("tempfile")._O_TMPFILE_WORKS = False
    sys.modules.update(dict.fromkeys(("node", "lmdb")))
    sys.platform = "darwin"
    sys.addaudithook(_hide_linux_directories)


def _hide_linux_directories(event, arguments):
    if event in {"open", "os.listdir", "os.scandir"} and str(arguments[0]).startswith(("/proc", "/sys/", "/dev/shm")):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])


def _become_windows():
    sys.modules.update(dict.fromkeys(("fcntl", "termios", "tty", "pwd", "grp", "resource")))
    for name in ("fork", "register_at_fork", "geteuid", "O_DIRECTORY", "O_NOFOLLOW", "O_NONBLOCK", "O_PATH", "pread"):
        delattr(os, name)
