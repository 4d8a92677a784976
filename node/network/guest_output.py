"""Hold what a WebAssembly guest sends out of its project, by the rule of `packet_hold`.

A guest's sockets are the daemon's own, which the kernel's rules do not see. So the daemon waits before each send.
"""

import errno
from collections.abc import Callable
from ipaddress import IPv4Address
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from node.network.held_projects import is_cut_off, project_hold
from node.network.tcp_relay import Relay
from orca.errors import OrcaError
from orca.model.failover.unheld_calls import is_unheld
from orca.model.ids import AllocationId
from orca.model.network.allowed_hosts import Address
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.service import ServiceSpec

_DNS_PORT: Final = 53


class HeldGuestOutput:
    """Implements the Wasm runtime's `GuestOutput` for replica `caller` of `spec`."""

    def __init__(
        self, state: Callable[[], ClusterState], relay: Relay, caller: AllocationId, spec: ServiceSpec
    ) -> None:
        self._state = state
        self._relay = relay
        self._caller = caller
        self._spec = spec
        self._hold = project_hold(state(), spec.project)
        """The last ownership under which the replica was known to be meant to run."""

    def may_wait(self) -> bool:
        """Return whether `release` could wait or fail now. Any thread may call it."""
        state = self._state()
        return project_hold(state, self._spec.project) is not None or is_cut_off(state, self._spec.project)

    async def release(self, address: Address, port: int, name: str) -> None:
        """Return once what the guest has sent so far may go to a destination. Raises OSError."""
        if not self.may_wait() or port == _DNS_PORT or self._is_inside(address):
            return

        state = self._state()
        project = self._spec.project
        if is_cut_off(state, project):
            raise OSError(errno.ENETUNREACH, f"{project} is being updated")

        # The entry that begins an unplanned ownership also stops the project's replicas. They may have written to the
        # former owner, which the new one cannot vouch for.
        placed = state.allocations.get(self._caller)
        if placed is not None and placed.desired is DesiredStatus.RUNNING:
            self._hold = project_hold(state, project)

        # Exemptions change without a new replica, so the service's present ones count.
        record = state.services.get(self._spec.id)
        spec = self._spec if record is None else record.spec
        if is_unheld(spec.ingress.unheld_calls, address, port, name):
            return

        if self._hold is None:
            raise OSError(errno.ENETUNREACH, "the replica is being stopped")
        try:
            await self._relay.confirm_writes(replace(self._hold, service=spec.id))
        except OrcaError as error:
            raise OSError(errno.ETIMEDOUT, error.message) from error

    def _is_inside(self, address: Address) -> bool:
        found = self._relay.destination(self._caller, address) if isinstance(address, IPv4Address) else None
        return found is not None and found[0].spec.project == self._spec.project
