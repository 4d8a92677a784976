"""Hold the success of a modifying request until a standby has its writes (output commit, as in Remus).

A confirmation covers what was written before it was asked for. So it is asked for after the replica has responded, and
before the client gets any of that response. If the replica was still sending then, it may also have been writing, and
the end of the response waits for a second confirmation.
"""

from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias

import trio

from node.proxy.errors import BadBodyError, RejectedRequestError, UpstreamLostError
from node.proxy.http1.body_framing import BodyReader
from node.proxy.transport.buffered_socket import BufferedSocket
from orca.errors import NotAvailableError
from orca.model.failover import WriteHold

ConfirmWrites: TypeAlias = Callable[[WriteHold], Awaitable[None]]
"""Returns once a standby has everything that was written before the call. Raises OrcaError after a bounded wait."""

READ_AHEAD_S: Final = 0.01
"""How long to wait for the rest of a response. A second confirmation would take about ten times as long."""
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
