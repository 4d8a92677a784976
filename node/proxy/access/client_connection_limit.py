"""Per-client connection limit."""

import socket
from collections import Counter
from typing import Final
from weakref import WeakKeyDictionary

from orca.timing.clock_rng_ids import Clock

RECOUNT_S: Final = 0.1
RECOUNT_EACH_S: Final = RECOUNT_S / 4096
"""A count takes about 1 ms for 4,096 sockets. With more, it is less frequent, so that its share of the time stays."""
CLIENTS_MAX: Final = 10_000
"""Beyond this, those that have left are forgotten whenever the number of clients has doubled."""


class ClientConnectionLimiter:
    """Limits each client to `most` concurrent connections.

    Connections close in many places, so closes are not reported. Instead, open sockets are recounted when a client
    reaches its limit, at most a few times a second. A client that has opened half its limit since the last count
    triggers a recount immediately, because those connections may all have been short.
    """

    def __init__(self, clock: Clock, most: int) -> None:
        self._clock = clock
        self._most = most
        self._sockets: WeakKeyDictionary[socket.socket, str] = WeakKeyDictionary()
        self._counts: Counter[str] = Counter()
        self._counted: Counter[str] = Counter()
        self._counted_at = float("-inf")

    def admits(self, connected: socket.socket, who: str) -> bool:
        """Return whether client `who` may open another connection, and count `connected` if so."""
        if self._counts[who] >= self._most or len(self._counts) > max(CLIENTS_MAX, 2 * len(self._counted)):
            self._recount(at_once=2 * (self._counts[who] - self._counted[who]) >= self._most)
        if self._counts[who] >= self._most:
            return False
        self._counts[who] += 1
        self._sockets[connected] = who
        return True

    def add(self, connected: socket.socket) -> None:
        """Track a connection that counts towards no limit."""
        self._sockets[connected] = ""

    def connected(self) -> list[socket.socket]:
        """Return the open client connections."""
        return [one for one in self._sockets if one.fileno() >= 0]

    def _recount(self, *, at_once: bool) -> None:
        now = self._clock.now()
        pause_s = max(RECOUNT_S, RECOUNT_EACH_S * len(self._sockets))
        if at_once or now - self._counted_at >= pause_s:
            self._counted_at = now
            self._counted = Counter(who for one, who in self._sockets.items() if one.fileno() >= 0)
            self._counts = self._counted.copy()
