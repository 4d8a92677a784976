"""The clock of a running node, which does not jump with its host's. `jumps` has the rules.

The functions at the end accept any `Clock`. One that is not a `NodeClock` is never in doubt.
"""

from collections.abc import Mapping
from contextlib import suppress

import msgspec

from node.core.clock.jumps import ClockJumps, agree
from node.core.clock.real_clock import SystemClock
from orca.errors import UNREADABLE
from orca.model.ids import TokenId
from orca.model.units import Instant, WallMs
from orca.timing.clock_rng_ids import Clock


class _Record(msgspec.Struct, frozen=True, kw_only=True):
    boot_id: str
    boot_ms: int
    node_ms: int
    former_ms: int
    doubted_ms: int
    expired_tokens: dict[TokenId, WallMs]


class NodeClock:
    """`stored` is what `encode` returned in an earlier run. Without it, the host's clock is taken to be right."""

    def __init__(self, host: SystemClock, stored: bytes | None = None) -> None:
        self.host = host
        self.expired_tokens: dict[TokenId, WallMs] = {}
        boot_ms, host_ms = self._read_host()
        self.jumps = ClockJumps(boot_ms, host_ms, host_ms)
        with suppress(*UNREADABLE):
            self._resume(msgspec.msgpack.decode(stored or b"", type=_Record), boot_ms)
        self.check()

    def now(self) -> Instant:
        """Return monotonic seconds."""
        return self.host.now()

    def wall(self) -> WallMs:
        """Return the node's Unix time in milliseconds. Any thread may call it."""
        host_time = self.host.wall()
        node_time = WallMs(self.host.boot_ms() + self.jumps.node_ms)
        return host_time if agree(host_time, node_time) else node_time

    def check(self) -> None:
        """Look for a jump of the host's clock."""
        self.jumps.on_host(*self._read_host())

    def note_tokens(self, expiries: Mapping[TokenId, WallMs]) -> None:
        """Remember which of the cluster's tokens have expired beyond doubt."""
        now_ms = earliest_time(self)
        revived = {token: at_ms for token, at_ms in self.expired_tokens.items() if at_ms > now_ms}
        self.expired_tokens = revived | {token: at_ms for token, at_ms in expiries.items() if at_ms <= now_ms}

    def encode(self) -> bytes:
        """Return what the next run needs to continue this clock."""
        boot_ms = self.host.boot_ms()
        record = _Record(
            boot_id=self.host.boot_id(),
            boot_ms=boot_ms,
            node_ms=self.jumps.node_ms,
            former_ms=self.jumps.former_ms,
            doubted_ms=boot_ms - self.jumps.doubted_since_ms,
            expired_tokens=self.expired_tokens,
        )
        return msgspec.msgpack.encode(record)

    def _resume(self, record: _Record, boot_ms: int) -> None:
        has_rebooted = record.boot_id != self.host.boot_id() or boot_ms < record.boot_ms
        # After a reboot, all that is known is that it is no earlier than when the record was written.
        shift_ms = record.boot_ms - boot_ms if has_rebooted else 0
        node_ms = record.node_ms + shift_ms
        former_ms = record.former_ms + shift_ms
        self.jumps = ClockJumps(boot_ms, node_ms, former_ms, doubted_ms=record.doubted_ms, has_rebooted=has_rebooted)
        self.expired_tokens = record.expired_tokens

    def _read_host(self) -> tuple[int, int]:
        """Return the boot clock, and the offset of the host's wall clock from it."""
        while True:
            boot_ms = self.host.boot_ms()
            host_ms = self.host.wall() - boot_ms
            if self.host.boot_ms() - boot_ms < 10:  # a stall between the readings would look like a jump
                return boot_ms, host_ms


def is_in_doubt(clock: Clock) -> bool:
    """Return whether the time may be wrong, so that nothing should be deleted or dated again by it."""
    return isinstance(clock, NodeClock) and clock.jumps.is_in_doubt


def doubted_jump_ms(clock: Clock) -> int:
    """Return the jump that the node has followed and still doubts. It is negative if it led back."""
    return clock.jumps.node_ms - clock.jumps.former_ms if isinstance(clock, NodeClock) else 0


def earliest_time(clock: Clock) -> WallMs:
    """Return the time without a jump ahead that is still in doubt."""
    return WallMs(clock.wall() - max(0, doubted_jump_ms(clock)))


def time_for_token(clock: Clock, token: TokenId) -> WallMs:
    """Return the time by which to check a token, so that a clock that is set back does not revive it."""
    expired_at_ms = clock.expired_tokens.get(token, 0) if isinstance(clock, NodeClock) else 0
    return WallMs(max(clock.wall(), expired_at_ms))


def host_clock(clock: Clock) -> Clock:
    """Return the clock by which the host's other programs, such as Docker, date things."""
    return clock.host if isinstance(clock, NodeClock) else clock


def host_lead_ms(clock: Clock) -> int:
    """Return how far the host's clock is ahead of the node's time; 0 if they agree."""
    lead_ms = host_clock(clock).wall() - clock.wall()
    return 0 if agree(lead_ms, 0) else lead_ms
