"""The lease with which an owner confirms unchanged data alone. No I/O; shared with the simulator.

The package docstring says why that is safe. `Shipping` has the owner's side, and `permits` its use without a round.
"""

from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.records.failover import FailoverGroup, FailoverPhase
from node.app_data.replication.messages import Inventory
from orca.model.failover.reports import CopyReport
from orca.model.failover.settings import WriteHold

LEASE_S: Final = 1.0
"""Far less than it takes to give an owner up, so that the takeover from a dead one never waits for a lease."""
KEPT_S: Final = 1.1 * LEASE_S
"""How long a standby keeps its promise. The owner's clock may run slower than its own."""


def is_confined_to_owner(state: ClusterState, hold: WriteHold) -> bool:
    """Return whether `state` has the epoch of `hold`, and no replica of its project on any node but the owner.

    A replica that was told to stop counts, because it may still respond. A job serves no requests.
    """
    group = state.failover.get(hold.project)
    if group is None or group.id != hold.group or group.epoch != hold.epoch:
        return False

    table = state.allocation_table
    prefix = f"{hold.project}/"
    for service in table.services():
        if service.startswith(prefix):
            for allocation in table.of_service(service).values():
                if allocation.node != group.owner and not state.spec_of(allocation).is_job:
                    return False
    return True


def may_grant_permit(hold: WriteHold, adopted: FailoverGroup, in_state: FailoverGroup) -> bool:
    """Return whether an owner that sends under the group `adopted` may let others use its lease for `hold`.

    Permits are revoked when the state changes. One that was granted between that and the adoption would outlast both,
    and the election of a switchover does not wait for it.
    """
    is_up_to_date = adopted.version == in_state.version
    serves_hold = all(
        group.id == hold.group and group.epoch == hold.epoch and group.phase is FailoverPhase.SERVING
        for group in (adopted, in_state)
    )
    return is_up_to_date and serves_hold


class GrantedLease:
    """A standby's promise to elect no other owner for a moment. Create it when the standby begins to serve offers."""

    def __init__(self, now: float) -> None:
        # The promise is not stored, and the previous daemon may have made one just before it died.
        self._kept_until = now + KEPT_S

    def renew(self, inventory: Inventory, now: float) -> Inventory:
        """Return the response to an accepted offer, with a new lease."""
        self._kept_until = now + KEPT_S
        return replace(inventory, lease_s=LEASE_S)

    def report(self, own: CopyReport, group: FailoverGroup, now: float) -> CopyReport:
        """Return a standby's report, which takes no part in an election while the owner may use the lease."""
        # An owner that has stepped down uses no lease, so a switchover need not wait.
        if now >= self._kept_until or group.is_switching_over:
            return own
        return replace(own, final=None, final_at_ms=None)
