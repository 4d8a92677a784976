"""Synchronous callbacks by which a lower layer notifies a higher one that is created later. No I/O."""

from collections.abc import Callable


class Hook[**P]:
    """Calling it calls every subscriber, in the order of subscription. Subscribers must not block."""

    def __init__(self) -> None:
        self._subscribers: list[Callable[P, None]] = []

    def subscribe(self, subscriber: Callable[P, None]) -> None:
        """Call `subscriber` on every later call of the hook."""
        self._subscribers.append(subscriber)

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> None:
        """Notify the subscribers."""
        for subscriber in self._subscribers:
            subscriber(*args, **kwargs)
