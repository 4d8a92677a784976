"""Interfaces to the only sources of time, randomness and new IDs. No I/O.

`node/agent/agent.py` creates the real ones and `simulations/world.py` virtual ones. All other code receives them as
arguments, so that runs can be replayed.
"""

from typing import Protocol

from orca.model.units import Instant, WallMs


class Clock(Protocol):
    """A monotonic clock for measuring and a wall clock for display."""

    def now(self) -> Instant:
        """Return monotonic seconds."""
        ...

    def wall(self) -> WallMs:
        """Return Unix time in milliseconds."""
        ...


class Rng(Protocol):
    """The subset of `random.Random` that state machines use."""

    def random(self) -> float:
        """Return a float in [0, 1)."""
        ...

    def uniform(self, a: float, b: float) -> float:
        """Return a float between `a` and `b`."""
        ...


class IdSource(Protocol):
    """Generator of unique IDs."""

    def fresh(self) -> str:
        """Return 12 lowercase base32 characters (60 random bits)."""
        ...
