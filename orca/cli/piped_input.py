"""Warn about piped input that a command does not read.

Reading it unasked would take the input of the script around the command, as in `while read name; do orca …; done`.
"""

import os
import stat
import sys
from collections.abc import Iterable
from typing import Final

from orca.cli.output.console import Console

_REMEDIES: Final = {
    "deploy": "pass - as the path to deploy it",
    "plan": "pass - as the path to plan it",
    "cp": "pass - as the source to copy a tar archive",
    "secrets set": "omit --file to store it",
    "secrets import": "save it to a file and import that",
    "registry login": "pass --username and --password-stdin to use it",
    "sso set": "pass --new-secret if it is the client secret",
    "alerts notify add": "pass - as the file or address to use it",
    "alerts rules set": "pass - as the file or address to use it",
    "shell": "omit -c to run it",
    "backup restore": "pass --recovery-key-file /dev/stdin if it is the recovery key",
    "ask": "put it in the question",
    "generate": "put it in the description",
}
"""The commands that could be expected to read their input. `exec` and `run` warn before they start."""


def remedy_for(command: str, parameters: Iterable[object]) -> str:
    """Return how to make `command` read its input; nothing if it has no use for any, or opens it by name."""
    words = [word for value in parameters for word in (value if isinstance(value, tuple) else (value,))]
    if "/dev/stdin" in words or "@/dev/stdin" in words:
        return ""
    return _REMEDIES.get(command, "")


def has_unread_input(*, may_come_later: bool = False) -> bool:
    """Return whether redirected input is waiting. With `may_come_later`, an empty pipe with a writer counts too."""
    import fcntl
    import select
    import termios

    try:
        descriptor = sys.stdin.fileno()
        status = os.fstat(descriptor)
        if stat.S_ISREG(status.st_mode):
            return os.lseek(descriptor, 0, os.SEEK_CUR) < status.st_size
        if not (stat.S_ISFIFO(status.st_mode) or stat.S_ISSOCK(status.st_mode)):
            return False
        if not select.select([descriptor], [], [], 0)[0]:
            return may_come_later and stat.S_ISFIFO(status.st_mode)
        return any(fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)))
    except AttributeError, OSError, ValueError:  # there is no standard input
        return False


def warn_of_unread_input(console: Console, remedy: str, *, may_come_later: bool = False) -> None:
    """Print a warning, even with `--quiet`, if there is unread input."""
    if has_unread_input(may_come_later=may_come_later and not console.as_json):
        console.warning(f"standard input is not read; {remedy}, or redirect it from /dev/null")
