"""Inherit listening sockets at startup and pass them on across an in-place restart.

Uses systemd's protocol (sd_listen_fds(3)): LISTEN_FDS descriptors starting at 3, for process LISTEN_PID. A socket unit
can therefore hold the ingress ports, and during a restart clients wait in the kernel's backlog instead of being
refused.
"""

import fcntl
import functools
import os
import socket
import sys
from collections.abc import Iterable, MutableMapping
from contextlib import suppress
from typing import Final, NoReturn

from node.core.network.listen_addresses import join_host_port

_FIRST: Final = 3
_INTERNET: Final = (socket.AF_INET, socket.AF_INET6)
_ENV_NAMES: Final = ("LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES")


class SocketHandoff:
    """The listening sockets that process `pid` inherited through `environ`, and those it will pass on."""

    def __init__(self, environ: MutableMapping[str, str], pid: int) -> None:
        self._environ = environ
        heir, count, names = (environ.pop(word, "") for word in _ENV_NAMES)
        is_ours = heir == str(pid) and count.isdecimal()
        self._inherited: list[socket.socket] = []
        self._unusable: list[str] = []
        for number in range(_FIRST, _FIRST + int(count)) if is_ours else ():
            self._inherit(number)
        self.is_reload = is_ours and not names
        """Whether a daemon in this process restarted itself; systemd, by contrast, names the sockets it passes."""
        self._left: list[socket.socket] = []
        self.has_successor = False
        """Whether this process will re-execute itself."""

    def _inherit(self, number: int) -> None:
        """Keep descriptor `number` if it is a TCP listener. A socket unit can also pass other sockets and files."""
        try:
            one = socket.socket(fileno=number)
        except OSError:
            self._unusable.append(f"descriptor {number} (not a socket)")
            with suppress(OSError):
                os.close(number)
            return
        one.set_inheritable(False)
        if one.family in _INTERNET and one.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            self._inherited.append(one)
        else:
            self._unusable.append(f"{_address_of(one)} (not a TCP listener)")
            one.close()

    def unclaimed(self, port: int) -> list[str]:
        """Return the addresses of the inherited sockets on `port` that nothing has taken."""
        return [_address_of(one) for one in self._inherited if one.getsockname()[1] == port]

    def take(self, places: Iterable[tuple[str, int]]) -> list[socket.socket]:
        """Take the inherited sockets bound to any of `places`; the caller must close them."""
        wanted = frozenset(places)
        taken = [one for one in self._inherited if one.getsockname()[:2] in wanted]
        self._inherited = [one for one in self._inherited if one not in taken]
        return taken

    def close_rest(self) -> list[str]:
        """Close the unclaimed sockets, and return the address of everything that was inherited but not used."""
        unused, self._unusable = [*self._unusable, *map(_address_of, self._inherited)], []
        for one in self._inherited:
            one.close()
        self._inherited.clear()
        return unused

    def keep_for_successor(self, listening: socket.socket) -> None:
        """Keep `listening` open for the successor, if there will be one."""
        if self.has_successor:
            self._left.append(listening.dup())

    def give_up(self) -> None:
        """Close every listener, in a forked process whose parent passes them on."""
        self.has_successor = False
        self.close_rest()
        for one in self._left:
            one.close()

    def reexec(self) -> NoReturn:
        """Re-execute the program in this process, loading its current files. Raises OSError."""
        away = _FIRST + len(self._left)
        numbers = [fcntl.fcntl(one.fileno(), fcntl.F_DUPFD_CLOEXEC, away) for one in self._left]
        for place, number in enumerate(numbers, _FIRST):
            os.dup2(number, place)
        self._environ.update(LISTEN_PID=str(os.getpid()), LISTEN_FDS=str(len(numbers)))
        os.execv(sys.executable, sys.orig_argv)  # noqa: S606 - the original command line


def _address_of(one: socket.socket) -> str:
    return join_host_port(*one.getsockname()[:2]) if one.family in _INTERNET else str(one.getsockname())


@functools.cache
def socket_handoff() -> SocketHandoff:
    """Return this process's `SocketHandoff`."""
    return SocketHandoff(os.environ, os.getpid())
