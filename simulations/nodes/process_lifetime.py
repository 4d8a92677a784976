"""Timers scoped to one process incarnation: deferred while it is paused, and dropped when it exits."""

from collections.abc import Callable

from simulations.world import Timer, World


class ProcessLifetime:
    """One process incarnation. Its components must schedule all their work through `after`."""

    def __init__(self, world: World) -> None:
        self.is_over = False
        self.world = world
        self._resume_at: float | None = None
        self._postponed: list[Callable[[], None]] = []

    def after(self, pause_s: float, action: Callable[[], None]) -> Timer:
        """Run `action` after `pause_s` seconds, unless the process has exited."""
        return self.world.after(pause_s, lambda: self.do(action))

    def every(self, pause_s: float, action: Callable[[], None]) -> None:
        """Run `action` every `pause_s` seconds."""

        def again() -> None:
            action()
            self.after(pause_s, again)

        self.after(pause_s, again)

    def do(self, action: Callable[[], None]) -> None:
        """Run `action` now, or on resume if the process is paused. Do nothing if it has exited."""
        if self.is_over:
            return
        if self._resume_at is not None:
            self._postponed.append(action)
        else:
            action()

    def pause(self, seconds: float) -> None:
        """Pause the process for `seconds`."""
        until = self.world.now + seconds
        if self.is_over or (self._resume_at is not None and until <= self._resume_at):
            return
        self._resume_at = until
        self.world.at(until, self._resume)

    def end(self) -> None:
        """Mark the process as exited."""
        self.is_over = True
        self._postponed.clear()

    def _resume(self) -> None:
        if self._resume_at is None or self.world.now < self._resume_at:
            return
        self._resume_at = None
        postponed, self._postponed = self._postponed, []
        for action in postponed:
            self.do(action)

    @property
    def is_paused(self) -> bool:
        """Whether the process is paused."""
        return self._resume_at is not None
