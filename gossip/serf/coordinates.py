"""Network coordinates, which estimate the round-trip time between any two members.

Implements Vivaldi (Dabek et al., SIGCOMM 2004) with height and Serf's three additions from Ledlie et al., *Network
Coordinates in the Wild* (NSDI 2007): a median filter over each peer's recent round trips, an adjustment for
non-Euclidean error, and weak gravity against drift. All values are in seconds.

A peer's coordinate is used only if it has the right dimensions and its values are finite, non-negative where required
and within `MAGNITUDE_MAX_S`, so that no peer can cause an overflow.
"""

import math
from collections import deque
from typing import Final

from gossip.swim_and_serf_messages import CoordinatePayload
from orca.timing.clock_rng_ids import Rng

DIMENSIONS: Final = 8
ERROR_MAX: Final = 1.5
ERROR_GAIN: Final = 0.25
FORCE_GAIN: Final = 0.25
ADJUSTMENT_WINDOW: Final = 20
FILTER_WINDOW: Final = 3
HEIGHT_MIN_S: Final = 1e-5
GRAVITY_RHO: Final = 150.0
RTT_MAX_S: Final = 10.0
MAGNITUDE_MAX_S: Final = 1e6
_NEAR_ZERO: Final = 1e-6

ORIGIN: Final = CoordinatePayload(
    vector=(0.0,) * DIMENSIONS,
    error=ERROR_MAX,
    adjustment=0.0,
    height=HEIGHT_MIN_S,
)
"""The initial coordinate."""


def is_usable(coordinate: CoordinatePayload) -> bool:
    """Return whether a coordinate has the right dimensions and finite values within bounds."""
    numbers = (*coordinate.vector, coordinate.error, coordinate.adjustment, coordinate.height)
    return (
        len(coordinate.vector) == DIMENSIONS
        and all(math.isfinite(number) and abs(number) <= MAGNITUDE_MAX_S for number in numbers)
        and coordinate.error >= 0
        and coordinate.height >= 0
    )


def raw_distance_s(one: CoordinatePayload, other: CoordinatePayload) -> float:
    """Return the distance between the points plus both heights, without adjustments."""
    return math.dist(one.vector, other.vector) + one.height + other.height


def distance_s(one: CoordinatePayload, other: CoordinatePayload) -> float:
    """Return the estimated round-trip time between two coordinates."""
    raw = raw_distance_s(one, other)
    adjusted = raw + one.adjustment + other.adjustment
    return adjusted if adjusted > 0 else raw


class Coordinates:
    """The local coordinate, updated by each measured round trip, and each peer's latest one."""

    def __init__(self, rng: Rng) -> None:
        self._rng = rng
        self._own = ORIGIN
        self._peers: dict[str, CoordinatePayload] = {}
        self._recent_s: dict[str, deque[float]] = {}
        self._residuals: deque[float] = deque([0.0] * ADJUSTMENT_WINDOW, maxlen=ADJUSTMENT_WINDOW)
        self.reset_count = 0

    @property
    def own(self) -> CoordinatePayload:
        """The local coordinate."""
        return self._own

    def peer(self, node: str) -> CoordinatePayload | None:
        """Return the coordinate that `node` reported in its last ack."""
        return self._peers.get(node)

    def update(self, node: str, coordinate: CoordinatePayload, rtt_s: float) -> bool:
        """Update from a round trip of `rtt_s` to `node`; return False if the input is unusable."""
        if not is_usable(coordinate) or not 0.0 <= rtt_s <= RTT_MAX_S:
            return False
        self._peers[node] = coordinate
        typical_s = self._filtered(node, rtt_s)
        self._attract(coordinate, typical_s)
        self._adjust(coordinate, typical_s)
        pull = -((distance_s(ORIGIN, self._own) / GRAVITY_RHO) ** 2)
        self._own = self._apply_force(pull, ORIGIN)
        if not is_usable(self._own):
            self.reset_count += 1
            self._own = ORIGIN
        return True

    def forget(self, node: str) -> None:
        """Drop the data for a departed member."""
        self._peers.pop(node, None)
        self._recent_s.pop(node, None)

    def _filtered(self, node: str, rtt_s: float) -> float:
        recent = self._recent_s.setdefault(node, deque(maxlen=FILTER_WINDOW))
        recent.append(rtt_s)
        return sorted(recent)[len(recent) // 2]

    def _attract(self, other: CoordinatePayload, rtt_s: float) -> None:
        """Take one Vivaldi step: a spring of rest length `rtt_s`, stiffer if the peer's error is lower."""
        expected_s = distance_s(self._own, other)
        measured_s = max(rtt_s, _NEAR_ZERO)
        confidence = self._own.error / max(self._own.error + other.error, _NEAR_ZERO)
        miss = abs(expected_s - measured_s) / measured_s
        gain = ERROR_GAIN * confidence
        error = min(ERROR_MAX, gain * miss + (1.0 - gain) * self._own.error)
        self._own = self._with(error=error)
        self._own = self._apply_force(FORCE_GAIN * confidence * (measured_s - expected_s), other)

    def _adjust(self, other: CoordinatePayload, rtt_s: float) -> None:
        self._residuals.append(rtt_s - raw_distance_s(self._own, other))
        self._own = self._with(adjustment=math.fsum(self._residuals) / (2.0 * ADJUSTMENT_WINDOW))

    def _apply_force(self, force: float, other: CoordinatePayload) -> CoordinatePayload:
        """Return the local coordinate moved `force` seconds away from `other` (towards it if negative)."""
        own = self._own
        away = [mine - theirs for mine, theirs in zip(own.vector, other.vector, strict=True)]
        length = math.hypot(*away)
        height = own.height
        if length > _NEAR_ZERO:
            direction = [part / length for part in away]
            height = max(HEIGHT_MIN_S, height + (height + other.height) * force / length)
        else:  # same position: pick a random direction so that nodes separate
            direction = self._random_direction()
        vector = tuple(mine + part * force for mine, part in zip(own.vector, direction, strict=True))
        return CoordinatePayload(vector=vector, error=own.error, adjustment=own.adjustment, height=height)

    def _random_direction(self) -> list[float]:
        drawn = [self._rng.random() - 0.5 for _ in range(DIMENSIONS)]
        length = math.hypot(*drawn)
        if length <= _NEAR_ZERO:
            return [1.0] + [0.0] * (DIMENSIONS - 1)
        return [part / length for part in drawn]

    def _with(self, *, error: float | None = None, adjustment: float | None = None) -> CoordinatePayload:
        own = self._own
        return CoordinatePayload(
            vector=own.vector,
            error=own.error if error is None else error,
            adjustment=own.adjustment if adjustment is None else adjustment,
            height=own.height,
        )
