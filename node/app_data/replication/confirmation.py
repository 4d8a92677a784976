"""Ask the owner of a project's volumes to confirm the writes of a request, on behalf of this node's ingress."""

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import msgspec
import trio

from consensus.state.cluster import ClusterState
from node.core.wakeup import Wakeup
from node.mesh.driver import Mesh
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc
from node.mesh.stream_purpose import Purpose
from orca.errors import NotAvailableError, OrcaError
from orca.model.failover import WriteHold
from orca.model.ids import NodeId

RETRY_S: Final = 0.2


class Confirmations:
    """The client and server of `Purpose.CONFIRMATION`.

    `confirm_here` serves the requests to this node. `changed` is notified when the state has changed.
    """

    def __init__(
        self,
        mesh: Mesh,
        state: Callable[[], ClusterState],
        changed: Wakeup,
        confirm_here: Callable[[WriteHold], Awaitable[None]],
    ) -> None:
        self._state = state
        self._changed = changed

        async def handle(_peer: NodeId, hold: WriteHold) -> WriteHold:
            await confirm_here(hold)
            return hold

        read_hold = reader(msgspec.msgpack.Decoder(WriteHold), "confirmation")
        self.rpc = Rpc(mesh, Purpose.CONFIRMATION, handle, read_hold, read_hold, timeout_s=math.inf)

    async def confirm(self, hold: WriteHold) -> None:
        """Return once everything that was written so far would survive a takeover. Raises NotAvailableError.

        Only the owner of the hold's epoch is asked. Its successor may lack the write, and could not know that.
        """
        is_confirmed = False

        async def ask(owner: NodeId) -> None:
            nonlocal is_confirmed
            while not is_confirmed:
                with suppress(OrcaError):  # its daemon may be restarting
                    response = await self.rpc.call(owner, hold)
                    is_confirmed = response == hold
                await trio.sleep(0 if is_confirmed else RETRY_S)
            nursery.cancel_scope.cancel()

        with trio.move_on_after(hold.timeout_s):
            async with trio.open_nursery() as nursery:
                owner = self._owner(hold)
                if owner is not None:
                    nursery.start_soon(ask, owner)
                # An owner that has died never responds, so give up as soon as its epoch has ended.
                while self._owner(hold) is not None:
                    await self._changed.wait(self._changed.count)
                nursery.cancel_scope.cancel()

        if not is_confirmed:
            reason = "its owner has changed" if self._owner(hold) is None else "no standby has it"
            raise NotAvailableError(f"the data of {hold.project} is not confirmed: {reason}")

    def _owner(self, hold: WriteHold) -> NodeId | None:
        """Return the owner of the hold's epoch; None if the state has another epoch."""
        group = self._state().failover.get(hold.project)
        if group is None or group.id != hold.group or group.epoch != hold.epoch:
            return None
        return group.owner
