"""The virtual world of one run: time, randomness and event order, all derived from one seed.

Every event is an action in one queue, ordered by (time, sequence). Simultaneous actions run in the order they were
scheduled, so nothing depends on hashes or memory addresses. Each component draws from its own named random stream, so
an extra draw in one does not affect the others. Renaming a stream changes what every seed does.
"""

import hashlib
import heapq
import random
from collections.abc import Callable, Sequence

from orca.model.units import Instant


class RandomStream(random.Random):
    """A random stream. It also implements `Rng`."""

    def happens(self, probability: float) -> bool:
        """Return True with `probability`. Draws nothing for 0, so a disabled fault does not shift the stream."""
        return probability > 0 and self.random() < probability

    def pick[T](self, items: Sequence[T]) -> T:
        """Return a random element of the non-empty `items`."""
        return items[int(self.random() * len(items))]

    def between(self, least: int, most: int) -> int:
        """Return a random integer from `least` to `most`, inclusive."""
        return least + int(self.random() * (most - least + 1))

    def pause_s(self, mean_s: float) -> float:
        """Return an exponentially distributed delay with mean `mean_s`."""
        return self.expovariate(1 / mean_s)


class Timer:
    """An action scheduled for `when`."""

    __slots__ = ("_action", "_is_cancelled", "when")

    def __init__(self, when: Instant, action: Callable[[], None]) -> None:
        self.when = when
        self._action = action
        self._is_cancelled = False

    def cancel(self) -> None:
        """Cancel the action. Has no effect if it already ran."""
        self._is_cancelled = True

    def fire(self) -> None:
        """Run the action unless it was cancelled."""
        if not self._is_cancelled:
            self._action()


class World:
    """The event queue, clock and trace of one run.

    `trace` receives one line per `note`. The digest is the same with or without it.
    """

    def __init__(self, seed: int, trace: Callable[[str], None] | None = None) -> None:
        self.seed = seed
        self.now = Instant(0.0)
        self.actions = 0
        self._trace = trace
        self._queue: list[tuple[float, int, Timer]] = []
        self._sequence = 0
        self._moments = 0
        self._digest = hashlib.blake2b(digest_size=16)

    def random_stream(self, name: str) -> RandomStream:
        """Return a new random stream, determined only by the seed and `name`."""
        return RandomStream(f"{self.seed}/{name}")

    def moment(self) -> int:
        """Return a strictly increasing logical timestamp."""
        self._moments += 1
        return self._moments

    def at(self, when: float, action: Callable[[], None]) -> Timer:
        """Schedule `action` at `when`, or now if that time has passed."""
        timer = Timer(Instant(max(when, self.now)), action)
        self._sequence += 1
        heapq.heappush(self._queue, (timer.when, self._sequence, timer))
        return timer

    def after(self, pause_s: float, action: Callable[[], None]) -> Timer:
        """Schedule `action` after `pause_s` seconds."""
        return self.at(self.now + pause_s, action)

    def run(self, until: float, is_over: Callable[[], bool] | None = None) -> None:
        """Run actions up to time `until`, stopping early once `is_over` returns True."""
        while self._queue and self._queue[0][0] <= until:
            when, _, timer = heapq.heappop(self._queue)
            self.now = Instant(when)
            self.actions += 1
            timer.fire()
            if is_over is not None and is_over():
                return
        self.now = Instant(max(self.now, until))

    def note(self, what: str, payload: bytes = b"", show: Callable[[], str] | None = None) -> None:
        """Add `what` and `payload` to the trace and its digest. `show` formats the payload for display."""
        line = f"{self.now:.6f} {what}"
        self._digest.update(line.encode())
        if payload:
            self._digest.update(payload)
        if self._trace is not None:
            self._trace(line if show is None else f"{line} {show()}")

    def digest(self) -> str:
        """Return the hash of the trace so far, as 32 hex digits."""
        return self._digest.hexdigest()
