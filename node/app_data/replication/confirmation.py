"""Ask the owner of a project's volumes to confirm the writes of a request, on behalf of this node's ingress."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, Protocol

import msgspec
import trio

from consensus.state.cluster import ClusterState
from node.app_data.replication.lease import is_confined_to_owner
from node.app_data.replication.waits.recent_waits import RecentWaits
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.stream_purpose import Purpose
from orca.errors import NotAvailableError, OrcaError, PeerProtocolError
from orca.model.failover.settings import WriteHold
from orca.model.ids import NodeId, ServiceId

type OnProgress = Callable[[], Awaitable[None]]
"""Called regularly while a standby receives data that a confirmation waits for."""

RETRY_S: Final = 0.2
_PROGRESS: Final = b""


class ConfirmHere(Protocol):
    """Confirms the writes to a project that this node owns."""

    async def __call__(self, hold: WriteHold, on_progress: OnProgress, *, may_use_lease: bool) -> None:
        """Return once they are confirmed. Raises OrcaError."""


class _Request(WriteHold, frozen=True, kw_only=True):
    """The owner responds with the hold. Before that it sends `_PROGRESS`."""

    may_use_lease: bool = False


_read_request: Final = reader(msgspec.msgpack.Decoder(_Request), "confirmation")
_read_hold: Final = reader(msgspec.msgpack.Decoder(WriteHold), "confirmation")


class Confirmations:
    """The client and server of `Purpose.CONFIRMATION`.

    `confirm_here` serves the requests to this node, unless a permit does (`confirms_by_permit`).
    """

    def __init__(
        self,
        mesh: Mesh,
        state: Callable[[], ClusterState],
        confirm_here: ConfirmHere,
        confirms_by_permit: Callable[[WriteHold], bool],
    ) -> None:
        self._mesh = mesh
        self._state = state
        self._confirm_here = confirm_here
        self._confirms_by_permit = confirms_by_permit
        self._waiting: dict[trio.CancelScope, WriteHold] = {}
        self.waits = RecentWaits()

    def on_state(self) -> None:
        """Give up the confirmations whose epoch has ended. An owner that has died would never respond."""
        for patience, hold in self._waiting.items():
            if self._owner(hold) is None:
                patience.cancel()

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Serve the request of another node's ingress."""
        request = _read_request(await frames.receive(), peer)
        hold = WriteHold(project=request.project, group=request.group, epoch=request.epoch, timeout_s=request.timeout_s)
        hold = msgspec.structs.replace(hold, is_read=request.is_read)

        async def on_progress() -> None:
            await frames.send((_PROGRESS,))

        # Either node may know of a replica, or of a takeover, that the other has yet to hear of.
        is_confirmed = request.may_use_lease and self._confirms_by_permit(hold)
        if not is_confirmed:
            may_use_lease = request.may_use_lease and is_confined_to_owner(self._state(), hold)
            await self._confirm_here(hold, on_progress, may_use_lease=may_use_lease)
        await frames.send((msgspec.msgpack.encode(hold),))

    async def confirm(self, hold: WriteHold) -> None:
        """Return once everything that was written so far would survive a takeover. Raises NotAvailableError.

        Only the owner of the hold's epoch is asked. Its successor may lack the write, and could not know that.
        The hold's timeout begins again whenever the owner reports progress.
        """
        if self._confirms_by_permit(hold):
            await trio.lowlevel.checkpoint()
            return

        began_at = trio.current_time()
        owner = self._owner(hold)
        is_confirmed = owner is not None and await self._keep_asking(owner, hold)
        self._record_wait(hold, began_at, has_failed=not is_confirmed)
        if not is_confirmed:
            reason = "its owner has changed" if self._owner(hold) is None else "no standby has it"
            raise NotAvailableError(f"the data of {hold.project} is not confirmed: {reason}")

    def _record_wait(self, hold: WriteHold, began_at: float, *, has_failed: bool) -> None:
        if not hold.service:  # no output has waited, as with the renewal of a permit
            return
        now = trio.current_time()
        self.waits.record(ServiceId(hold.service), now - began_at, now, has_failed=has_failed)

    async def _keep_asking(self, owner: NodeId, hold: WriteHold) -> bool:
        """Return true once `owner` has confirmed the writes, or false once the hold's time or its epoch has ended."""
        patience = trio.move_on_after(hold.timeout_s)

        async def on_progress() -> None:
            patience.deadline = trio.current_time() + hold.timeout_s

        self._waiting[patience] = hold
        try:
            with patience:
                while True:
                    with suppress(OrcaError):  # its daemon may be restarting
                        await self._ask(owner, hold, on_progress)
                        return True
                    await trio.sleep(RETRY_S)
        finally:
            del self._waiting[patience]
        return False

    async def _ask(self, owner: NodeId, hold: WriteHold, on_progress: OnProgress) -> None:
        """Return once `owner` has confirmed the writes. Raises OrcaError."""
        may_use_lease = is_confined_to_owner(self._state(), hold)
        if owner == self._mesh.node:
            await self._confirm_here(hold, on_progress, may_use_lease=may_use_lease)
            return

        request = _Request(**msgspec.structs.asdict(hold), may_use_lease=may_use_lease)
        async with self._mesh.connect(owner, Purpose.CONFIRMATION) as frames:
            await frames.send((msgspec.msgpack.encode(request),))
            response = await frames.receive()
            while response == _PROGRESS:
                await on_progress()
                response = await frames.receive()
        confirmed = _read_hold(response, owner)
        if (confirmed.group, confirmed.epoch) != (hold.group, hold.epoch):
            raise PeerProtocolError(f"{owner} has confirmed other writes than it was asked for")

    def _owner(self, hold: WriteHold) -> NodeId | None:
        """Return the owner of the hold's epoch; None if the state has another epoch."""
        group = self._state().failover.get(hold.project)
        if group is None or group.id != hold.group or group.epoch != hold.epoch:
            return None
        return group.owner
