"""Grant and revoke the permits of this node's projects, and use them in the daemon itself."""

import os
import socket
import time
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Protocol

import trio

from consensus.state.cluster import ClusterState
from node.app_data.replication.lease import is_confined_to_owner
from node.app_data.replication.permits.permit import Permit
from node.app_data.replication.permits.tokens import TokenSource
from node.app_data.replication.permits.usage import HasChanged, PermitUsage
from node.app_data.replication.rounds import LeasedData
from orca.model.failover.settings import WriteHold


class Owner(Protocol):
    """The projects that this node owns."""

    def leased(self, hold: WriteHold) -> LeasedData | None:
        """Return the data that a lease covers under the hold's epoch, and under the state's version of its group."""

    def renew_lease(self, hold: WriteHold) -> None:
        """Have the standbys asked for a longer lease."""


@dataclass(kw_only=True)
class _Grant:
    leased: LeasedData
    usage: PermitUsage
    has_confirmed: bool = False
    """Whether its last use has succeeded. While every request writes, a permit would only cost its holder time."""
    tokens: TokenSource | None = None
    holders: set[Hashable] = field(default_factory=set)
    """The processes that have the permit with its present end."""

    def is_covered_by(self, leased: LeasedData | None) -> bool:
        """Return whether `leased` still promises all that the permit does."""
        if leased is None:
            return False
        is_same_data = leased.live_id == self.leased.live_id and leased.transaction == self.leased.transaction
        return is_same_data and leased.until >= self.leased.until


class Grants:
    """The permits in force. Call `revoke_all` at each change of the state, and `review` at each of a member's lease."""

    def __init__(self, state: Callable[[], ClusterState], owner: Owner, has_changed: HasChanged) -> None:
        self._state = state
        self._owner = owner
        self._has_changed = has_changed
        self._grants: dict[str, dict[WriteHold, _Grant]] = {}
        """By the ID of their group."""

    def confirms(self, hold: WriteHold) -> bool:
        """Return whether a permit confirms all that was written so far. If not, a round has to."""
        grant = self._present_grant(hold)
        if grant is None:
            return False
        grant.has_confirmed = grant.usage.confirms()
        return grant.has_confirmed

    def issue(self, hold: WriteHold, holder: Hashable) -> tuple[Permit, socket.socket] | None:
        """Return a permit and its token for another process; None unless there is a useful one that it lacks."""
        grant = self._grants.get(hold.group, {}).get(hold)
        if grant is None or not grant.has_confirmed or holder in grant.holders:
            return None

        try:
            if grant.tokens is None:
                grant.tokens = TokenSource()
            token = grant.tokens.new_token()
        except OSError:  # without a descriptor to spare, the holder goes on asking
            return None
        grant.holders.add(holder)
        return grant.usage.permit, token

    def review(self, group: str) -> None:
        """Revoke the permits of a group that its lease no longer covers."""
        for hold, grant in list(self._grants.get(group, {}).items()):
            if not grant.is_covered_by(self._owner.leased(hold)):
                self._revoke(hold)

    def revoke_all(self) -> None:
        """Revoke every permit before this returns."""
        for grants in list(self._grants.values()):
            for hold in list(grants):
                self._revoke(hold)

    def _revoke(self, hold: WriteHold) -> None:
        grants = self._grants[hold.group]
        grant = grants.pop(hold)
        if not grants:
            del self._grants[hold.group]
        if grant.tokens is not None:
            grant.tokens.revoke()

    def _present_grant(self, hold: WriteHold) -> _Grant | None:
        """Return the grant for the present lease, after creating or extending it if needed."""
        leased = self._owner.leased(hold)
        grant = self._grants.get(hold.group, {}).get(hold)
        if grant is not None and not grant.is_covered_by(leased):
            self._revoke(hold)
            grant = None
        if leased is None:
            return None

        if grant is None:
            # This stays true for as long as the grant exists, because a change of the state revokes that.
            if not is_confined_to_owner(self._state(), hold):
                return None
            grant = _Grant(leased=leased, usage=self._usage_of(hold, leased))
            self._grants.setdefault(hold.group, {})[hold] = grant
        elif leased.until > grant.leased.until:
            grant.leased = leased
            grant.usage = self._usage_of(hold, leased)
            grant.holders.clear()
        return grant

    def _usage_of(self, hold: WriteHold, leased: LeasedData) -> PermitUsage:
        # In this order, a delay between the two readings shortens the permit.
        now = time.monotonic()
        left_s = leased.until - trio.current_time()
        permit = Permit(
            hold=hold,
            live=os.fsencode(leased.live),
            live_id=leased.live_id,
            transaction=leased.transaction,
            until=now + left_s,
        )
        return PermitUsage(permit, self._has_changed, self._owner.renew_lease)
