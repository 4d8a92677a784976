"""Confirm output in the gate or in a proxy worker while nothing was written. The package says why that is safe."""

import socket
from typing import NamedTuple

from node.app_data.replication.permits import tokens
from node.app_data.replication.permits.permit import Permit
from node.app_data.replication.permits.usage import HasChanged, PermitUsage, Renew
from orca.model.failover.settings import WriteHold


class _HeldPermit(NamedTuple):
    usage: PermitUsage
    token: socket.socket


class LocalConfirmations:
    """The permits that the daemon has given to this process."""

    def __init__(self, has_changed: HasChanged, renew: Renew) -> None:
        self._has_changed = has_changed
        self._renew = renew
        self._permits: dict[WriteHold, _HeldPermit] = {}

    def add(self, permit: Permit, token: socket.socket) -> None:
        """Use `permit` in place of any earlier one for its hold, and take over its token."""
        if earlier := self._permits.get(permit.hold):
            earlier.token.close()
        self._permits[permit.hold] = _HeldPermit(PermitUsage(permit, self._has_changed, self._renew), token)

    def confirms(self, hold: WriteHold) -> bool:
        """Return whether a permit confirms all that was written so far. If not, the daemon has to."""
        held = self._permits.get(hold)
        if held is None or not held.usage.confirms():
            return False
        # The token comes last, so that a revocation during the check counts too.
        if tokens.is_valid(held.token):
            return True
        self._drop(hold)
        return False

    def drop_expired(self) -> None:
        """Close the tokens of the permits that have run out."""
        for hold, held in list(self._permits.items()):
            if held.usage.has_expired:
                self._drop(hold)

    def _drop(self, hold: WriteHold) -> None:
        self._permits.pop(hold).token.close()
