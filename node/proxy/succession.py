"""Listening sockets that outlive the process: from whoever started it, and to the one that comes after it.

They are passed as systemd does it (sd_listen_fds(3)): descriptors from 3 on, LISTEN_FDS says how many, LISTEN_PID for
whom. So a socket unit may hold the ports of the ingress, and a node that begins anew gets its own: meanwhile clients
wait in the queue of the kernel, and none is refused.
"""

import fcntl
import functools
import os
import socket
import sys
from collections.abc import Iterable, MutableMapping
from typing import Final, NoReturn

_FIRST: Final = 3
_WORDS: Final = ("LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES")


class Succession:
    """The listening sockets that `environ` names for the process `pid`, and those that it leaves."""

    def __init__(self, environ: MutableMapping[str, str], pid: int) -> None:
        self._environ = environ
        heir, count, names = (environ.pop(word, "") for word in _WORDS)
        is_ours = heir == str(pid) and count.isdecimal()
        self._inherited = [_opened(number) for number in range(_FIRST, _FIRST + int(count))] if is_ours else []
        self.is_reload = is_ours and not names
        """Whether a daemon in this process restarted itself; systemd, by contrast, names the sockets it passes."""
        self._left: list[socket.socket] = []
        self.has_heir = False
        """Whether another program is to go on in this process."""

    def take(self, places: Iterable[tuple[str, int]]) -> list[socket.socket]:
        """Those that listen at one of these addresses; whoever takes them closes them."""
        wanted = frozenset(places)
        taken = [one for one in self._inherited if one.getsockname()[:2] in wanted]
        self._inherited = [one for one in self._inherited if one not in taken]
        return taken

    def close_rest(self) -> None:
        """Nobody wants the others: whoever comes there should be refused, not wait."""
        for one in self._inherited:
            one.close()
        self._inherited.clear()

    def leave(self, listening: socket.socket) -> None:
        """Keep it open for the heir, if there is to be one."""
        if self.has_heir:
            self._left.append(listening.dup())

    def begin_anew(self) -> NoReturn:
        """Run the program again, from its files as they are now, in this process. Raises OSError."""
        away = _FIRST + len(self._left)
        numbers = [fcntl.fcntl(one.fileno(), fcntl.F_DUPFD_CLOEXEC, away) for one in self._left]
        for place, number in enumerate(numbers, _FIRST):
            os.dup2(number, place)
        self._environ.update(LISTEN_PID=str(os.getpid()), LISTEN_FDS=str(len(numbers)))
        os.execv(sys.executable, sys.orig_argv)  # noqa: S606 - as it was started


def _opened(number: int) -> socket.socket:
    os.set_inheritable(number, False)
    return socket.socket(fileno=number)


@functools.cache
def succession() -> Succession:
    """That of this process."""
    return Succession(os.environ, os.getpid())
