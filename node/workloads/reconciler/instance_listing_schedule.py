"""Track whether each runtime's instances have been listed, and when to list them again."""

import msgspec

from orca.model.spec.service import RuntimeKind
from orca.model.units import Instant


class _Listing(msgspec.Struct, kw_only=True):
    """The listing state of one runtime. `asked_at_step` is set while a request is in flight."""

    is_known: bool = False
    asked_at_step: int | None = None
    is_void: bool = False
    is_wanted_again: bool = False
    retry_at: Instant | None = None


class Listings:
    """Allows one list request in flight per runtime; another waits for the first to finish.

    Concurrent requests could complete out of order, and the older result would override newer information.
    """

    def __init__(self) -> None:
        self._of: dict[RuntimeKind, _Listing] = {}

    def is_known(self, kind: RuntimeKind) -> bool:
        """Return whether the runtime has been listed since it was last unavailable."""
        return self._get(kind).is_known

    def request(self, kind: RuntimeKind, step: int) -> bool:
        """Request a listing newer than `step`. Return whether it must be issued now."""
        listing = self._get(kind)
        listing.retry_at = None
        if listing.asked_at_step is not None:
            listing.is_wanted_again = True
            return False
        listing.asked_at_step = step
        return True

    def complete(self, kind: RuntimeKind) -> int | None:
        """Complete the request. Return the step that issued it, or None if its result is obsolete."""
        listing = self._get(kind)
        since, is_void = listing.asked_at_step, listing.is_void
        listing.asked_at_step, listing.is_void = None, False
        if since is None or is_void:
            return None
        listing.is_known = True
        return since

    def failed(self, kind: RuntimeKind, retry_at: Instant) -> None:
        """Record a failed request, and retry at `retry_at` unless the runtime is known to be down."""
        listing = self._get(kind)
        if not listing.is_void:
            listing.retry_at = retry_at
        listing.asked_at_step, listing.is_void = None, False

    def take_pending(self, kind: RuntimeKind) -> bool:
        """Return and clear whether another listing was requested while the last one was in flight."""
        listing = self._get(kind)
        wish, listing.is_wanted_again = listing.is_wanted_again, False
        return wish

    def invalidate(self, kind: RuntimeKind, retry_at: Instant | None) -> None:
        """Invalidate the listing of an unavailable runtime.

        It is listed again at `retry_at` if given, else when it reports that it is available.
        """
        listing = self._get(kind)
        listing.is_known = False
        listing.is_void = listing.asked_at_step is not None
        listing.is_wanted_again = listing.is_void and retry_at is not None
        listing.retry_at = None if listing.is_void else retry_at

    def due(self, now: Instant) -> list[RuntimeKind]:
        """Return the runtimes whose retry is due."""
        return [kind for kind, one in self._of.items() if one.retry_at is not None and one.retry_at <= now]

    def deadline(self) -> Instant | None:
        """Return the earliest retry time."""
        return min((one.retry_at for one in self._of.values() if one.retry_at is not None), default=None)

    def _get(self, kind: RuntimeKind) -> _Listing:
        return self._of.setdefault(kind, _Listing())
