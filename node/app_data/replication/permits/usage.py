"""Decide whether a permit confirms some output. The daemon and the gate both do it in this way."""

import time
from collections.abc import Callable
from typing import Final

from node.app_data.replication.permits.permit import Permit
from orca.model.failover.settings import WriteHold

type HasChanged = Callable[[Permit], bool | None]
"""See `ExactCheck.has_changed`."""
type Renew = Callable[[WriteHold], None]
"""Asks for a longer lease, without waiting for it."""

RENEW_BEFORE_S: Final = 0.45
"""How long before its end a permit asks for renewal. `Shipping` renews only a lease that is past its middle."""
RENEW_AGAIN_S: Final = 0.1


class PermitUsage:
    """A holder's use of one permit. The holder itself must make sure that it has not been revoked."""

    def __init__(self, permit: Permit, has_changed: HasChanged, renew: Renew) -> None:
        self.permit = permit
        self._has_changed = has_changed
        self._renew = renew
        self._renew_at = permit.until - RENEW_BEFORE_S
        self.is_outdated = False
        """Whether the data has changed. That is final, so later output is spared the check."""

    @property
    def has_expired(self) -> bool:
        """Whether the lease has run out."""
        return time.monotonic() >= self.permit.until

    def confirms(self) -> bool:
        """Return whether a standby has all that was written so far, and its lease still runs."""
        if self.is_outdated or self.has_expired:
            return False

        has_changed = self._has_changed(self.permit)
        if has_changed is None:
            return False
        if has_changed:
            self.is_outdated = True
            return False

        now = time.monotonic()
        if now >= self._renew_at:
            self._renew_at = now + RENEW_AGAIN_S
            self._renew(self.permit.hold)
        return now < self.permit.until
