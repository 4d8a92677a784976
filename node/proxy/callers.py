"""How many connections each client has."""

import socket
from collections import Counter
from typing import Final
from weakref import WeakKeyDictionary

from orca.sources import Clock

RECOUNT_S: Final = 0.1
CLIENTS_MAX: Final = 10_000


class Callers:
    """Lets a client have `most` connections at once.

    A connection may end in many places, so its end is not told here: it is seen when somebody comes who would be one
    too many, and then all are counted anew, a few times a second at most. That takes a millisecond for 4,096.
    Who has made half of its connections since then does not wait for that: they may all have been short.
    """

    def __init__(self, clock: Clock, most: int) -> None:
        self._clock = clock
        self._most = most
        self._sockets: WeakKeyDictionary[socket.socket, str] = WeakKeyDictionary()
        self._counts: Counter[str] = Counter()
        self._counted: Counter[str] = Counter()
        self._counted_at = float("-inf")

    def admits(self, connected: socket.socket, who: str) -> bool:
        """Whether `who` may have `connected` as well; counts it then."""
        if self._counts[who] >= self._most or len(self._counts) > CLIENTS_MAX:
            self._count_anew(at_once=2 * (self._counts[who] - self._counted[who]) >= self._most)
        if self._counts[who] >= self._most:
            return False
        self._counts[who] += 1
        self._sockets[connected] = who
        return True

    def add(self, connected: socket.socket) -> None:
        """A connection that is nobody's, and counts for no limit."""
        self._sockets[connected] = ""

    def connected(self) -> list[socket.socket]:
        """The connections of clients that are open."""
        return [one for one in self._sockets if one.fileno() >= 0]

    def _count_anew(self, *, at_once: bool) -> None:
        now = self._clock.now()
        if at_once or now - self._counted_at >= RECOUNT_S:
            self._counted_at = now
            self._counted = Counter(who for one, who in self._sockets.items() if one.fileno() >= 0)
            self._counts = self._counted.copy()
