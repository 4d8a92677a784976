"""Decide what time it is on a node whose host's clock may jump. No I/O.

A node's time is the boot clock plus an offset. NTP's gradual adjustments move both of the host's clocks, so the host's
own offset changes only when its wall clock is set. That may be a mistake or a correction:

- The node ignores the jump at first, so a brief mistake leaves no trace.
- It follows after `PATIENCE_MS`, unless as many hosts still have its time as have the new one.
- Whenever most nodes agree on another time, it takes theirs.
- It cannot measure how long its host was off. So after a reboot it follows the host, but not into the past.

A time that was reached by a jump is *in doubt* for as long as the jump was, up to `DOUBT_MS`. Meanwhile the node also
keeps its *former* time. It returns to that as soon as its host does, and deletes nothing that is still young by it.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

TOLERANCE_MS: Final = 2_000
"""Clocks that are closer than this agree."""
PATIENCE_MS: Final = 300_000
"""Time for NTP to undo a jump. A true correction takes effect this late, unless other nodes confirm it."""
DOUBT_MS: Final = 86_400_000
"""Time for an operator to correct a clock."""


class PeerClock(NamedTuple):
    """The clock of a peer's host and the peer's own time, each as an offset from this host's boot clock."""

    host_ms: int
    node_ms: int


def agree(first_ms: int, second_ms: int) -> bool:
    """Return whether two times, or two offsets, are the same for all practical purposes."""
    return abs(first_ms - second_ms) < TOLERANCE_MS


class ClockJumps:
    """`node_ms`, `former_ms` and `host_ms` are offsets from the boot clock, whose readings are called `boot_ms`."""

    def __init__(
        self, boot_ms: int, node_ms: int, former_ms: int, *, doubted_ms: int = 0, has_rebooted: bool = False
    ) -> None:
        self.node_ms = node_ms
        self.former_ms = former_ms
        self.host_ms = node_ms
        self.doubted_since_ms = boot_ms - doubted_ms
        self._jumped_at_ms = boot_ms
        self._earliest_guess_ms = min(node_ms, former_ms)
        self._guesses_until_ms = boot_ms + PATIENCE_MS if has_rebooted else 0
        self._is_host_outvoted = False

    @property
    def is_in_doubt(self) -> bool:
        """Whether the node's time has jumped lately, or only its own memory speaks for it."""
        is_supported = agree(self.node_ms, self.host_ms) or self._is_host_outvoted
        return not is_supported or not agree(self.node_ms, self.former_ms)

    def needs_peers(self, boot_ms: int) -> bool:
        """Return whether a decision is near, so that the peers' clocks should be read often."""
        return self.is_in_doubt and boot_ms - self._jumped_at_ms < 2 * PATIENCE_MS

    def on_host(self, boot_ms: int, host_ms: int) -> None:
        """Take a reading of the host's clock. Call it every few seconds."""
        if agree(self.node_ms, self.former_ms):
            self.doubted_since_ms = boot_ms

        has_jumped = not agree(host_ms, self.host_ms)
        self.host_ms = host_ms
        if has_jumped:
            self._jumped_at_ms = boot_ms
            self._is_host_outvoted = False

        has_returned = has_jumped and abs(host_ms - self.former_ms) < abs(self.node_ms - self.former_ms)
        has_lasted = boot_ms - self._jumped_at_ms >= PATIENCE_MS and not self._is_host_outvoted
        if boot_ms < self._guesses_until_ms:
            self.node_ms = max(host_ms, self._earliest_guess_ms)
        elif has_returned or has_lasted or agree(host_ms, self.node_ms):
            self.node_ms = host_ms

        doubt_ms = min(abs(self.node_ms - self.former_ms), DOUBT_MS)
        if doubt_ms < TOLERANCE_MS or boot_ms - self.doubted_since_ms >= doubt_ms:
            self.former_ms = self.node_ms

    def on_peers(self, boot_ms: int, peers: Sequence[PeerClock]) -> None:
        """Take the clocks of the peers that responded in one round."""
        if not peers:
            return

        # A peer that ignores its own host has no vote. So one bad NTP server does not move the whole cluster at once.
        votes = [self.host_ms, *(peer.node_ms for peer in peers if agree(peer.node_ms, peer.host_ms))]
        winners = [vote for vote in votes if 2 * _count(votes, vote) > len(peers) + 1]
        if winners:
            if not agree(winners[0], self.node_ms):
                self.node_ms = winners[0]
            if boot_ms < self._guesses_until_ms:
                self._guesses_until_ms = 0
                self.former_ms = self.node_ms

        hosts = [self.host_ms, *(peer.host_ms for peer in peers)]
        self._is_host_outvoted = _count(hosts, self.node_ms) >= _count(hosts, self.host_ms)

    def host_error_ms(self, peers: Sequence[PeerClock]) -> int:
        """Return how far the host's clock is from the node's time, or from that of most peers."""
        # The lower median, so that of three nodes only the one that differs from both others is blamed.
        errors = sorted(abs(peer.node_ms - self.host_ms) for peer in peers)
        median_ms = errors[(len(errors) - 1) // 2] if errors else 0
        return max(median_ms, abs(self.host_ms - self.node_ms))


def _count(offsets_ms: Sequence[int], wanted_ms: int) -> int:
    return sum(agree(offset_ms, wanted_ms) for offset_ms in offsets_ms)
