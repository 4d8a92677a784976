"""The suspicion timeout (Lifeguard, LHA-Suspicion). No I/O."""

import math

import msgspec

from orca.model.units import Instant


def suspicion_min_s(multiplier: float, members: int, probe_interval_s: float) -> float:
    """Return the minimum timeout, multiplier x max(1, log10 n) x interval, rounded down to milliseconds."""
    scale = max(1.0, math.log10(max(1.0, members)))
    return math.floor(multiplier * scale * probe_interval_s * 1000) / 1000


def suspicion_timeout_s(confirmations: int, expected: int, minimum_s: float, maximum_s: float) -> float:
    """Return the seconds that a suspect has to refute, from the first accusation.

    Falls from `maximum_s` to `minimum_s` as independent confirmations arrive. With `expected == 0` the cluster is too
    small for confirmations, and the result is `minimum_s`.
    """
    if expected < 1:
        return minimum_s
    share = math.log(confirmations + 1.0) / math.log(expected + 1.0)
    raw_s = maximum_s - share * (maximum_s - minimum_s)
    return max(minimum_s, math.floor(1000 * raw_s) / 1000)


class Suspicion(msgspec.Struct):
    """A running suspicion. The first of its `accusers` does not count as a confirmation."""

    incarnation: int
    started_at: Instant
    expected: int
    minimum_s: float
    maximum_s: float
    accusers: list[str]
    is_last_call_made: bool = False

    def confirm(self, accuser: str) -> bool:
        """Record another accuser and return whether it counts as a new confirmation."""
        if len(self.accusers) - 1 >= self.expected or accuser in self.accusers:
            return False
        self.accusers.append(accuser)
        return True

    @property
    def ends_at(self) -> Instant:
        """The time at which the suspect is declared dead."""
        confirmations = len(self.accusers) - 1
        wait_s = suspicion_timeout_s(confirmations, self.expected, self.minimum_s, self.maximum_s)
        return Instant(self.started_at + wait_s)
