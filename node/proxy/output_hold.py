"""Hold a response on the slow path until a standby has the writes before it (output commit, as in Remus).

A confirmation covers what was written before it was asked for. So it is asked for after the replica has responded, and
before the client gets any of that response. If the replica was still sending then, it may also have been writing, and
the rest of the response is a stream whose pieces wait in turn (`holding.held_output`).

A confirmation also waits for the writes of other requests. Uploads are therefore paced, so that they leave no backlog.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio

from node.proxy.errors import BadBodyError, RejectedRequestError, UpstreamLostError
from node.proxy.http1.body_framing import BodyReader
from node.proxy.transport.buffered_socket import BufferedSocket
from node.proxy.upload_window import PAUSE_MAX_S, WINDOW_BYTES_MIN, UploadSpeeds, UploadWindow
from orca.errors import NotAvailableError, OrcaError
from orca.model.failover.settings import WriteHold

type ConfirmWrites = Callable[[WriteHold], Awaitable[None]]
"""Returns once a standby has everything that was written before the call, which can take minutes.

Raises OrcaError if no standby receives anything for the hold's `timeout_s`. The proxy adds no limit of its own.
"""

READ_AHEAD_S: Final = 0.01
"""How long to wait for the rest of a response. A second confirmation could take several times as long."""
READ_AHEAD_BYTES: Final = 256 * 1024
_UNCONFIRMED: Final = (
    "The service received this request, but its changes could not be confirmed as safely stored. "
    "They may or may not have taken effect. Please check before you send it again."
)


async def confirm_nothing(hold: WriteHold) -> None:
    """Raise NotAvailableError. A proxy that cannot reach the standbys must not release a response."""
    raise NotAvailableError(f"this proxy cannot confirm the writes of {hold.project}")


def unconfirmed(*, may_keep_alive: bool) -> RejectedRequestError:
    """Return the 504 that replaces a held response. A custom page does not apply, because it may invite a retry."""
    return RejectedRequestError(504, _UNCONFIRMED, may_keep_alive=may_keep_alive, kind="unconfirmed")


async def read_ahead(wire: BufferedSocket, body: BodyReader) -> bytes:
    """Return the part of a response body that arrives promptly, which is usually all. Raises UpstreamLostError."""
    try:
        start = bytearray(body.take(wire.buffer))
        with trio.move_on_after(READ_AHEAD_S):
            while not body.is_over and len(start) < READ_AHEAD_BYTES:
                if await wire.fill():
                    start += body.take(wire.buffer)
                else:
                    body.on_end_of_stream()
    except BadBodyError as error:
        raise UpstreamLostError(f"truncated upstream response: {error}") from error
    return bytes(start)


class UploadPacer:
    """Slows the body of one request down to what a standby can take. Without a `hold`, it never pauses.

    Its confirmations promise the client nothing. If one fails or takes too long, the rest of the body is not paced, and
    the response still depends on its own confirmation.
    """

    def __init__(
        self, confirm_writes: ConfirmWrites, hold: WriteHold | None, client: BufferedSocket, speeds: UploadSpeeds
    ) -> None:
        self._confirm_writes = confirm_writes
        self._hold = hold
        self._client = client
        self._speeds = speeds
        self._window = UploadWindow()
        self._began_at = trio.current_time()
        self._admitted_bytes = 0
        self._is_large = False
        """Whether the body has outgrown the smallest window. Others neither use up a speed nor show one."""
        self._is_stopped = False
        self._pause_scope = trio.CancelScope()

    async def admit(self, piece_bytes: int) -> None:
        """Wait until the next piece of the body may be sent. Raises ClientGoneError if the client resets meanwhile."""
        if self._hold is None or self._is_stopped:
            return
        if not self._is_large and self._admitted_bytes >= WINDOW_BYTES_MIN:
            self._is_large = True
            self._window.size_bytes = self._speeds.take_window_bytes(self._hold, trio.current_time())
        if self._window.is_full:
            await self._pause(self._hold)
        self._window.add(piece_bytes)
        self._admitted_bytes += piece_bytes

    def on_response_confirmed(self) -> None:
        """Leave the speed of this upload to the next."""
        if self._hold is not None and self._is_large:
            self._speeds.record(self._hold, self._admitted_bytes, self._began_at, trio.current_time())

    def stop(self) -> None:
        """End the present pause, and make no more."""
        self._is_stopped = True
        self._pause_scope.cancel()

    async def _pause(self, hold: WriteHold) -> None:
        began_at = trio.current_time()
        is_confirmed = False

        async def confirm() -> None:
            nonlocal is_confirmed
            with suppress(OrcaError):
                await self._confirm_writes(hold)
                is_confirmed = True
            self._pause_scope.cancel()

        self._pause_scope = trio.CancelScope(deadline=began_at + PAUSE_MAX_S)
        has_client_left = False
        with self._pause_scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(confirm)
                await self._client.wait_reset()
                has_client_left = True
                self._pause_scope.cancel()

        if has_client_left:
            raise self._client.reset_error()
        if is_confirmed:
            self._window.on_confirmed(trio.current_time() - began_at)
        else:
            self.stop()
