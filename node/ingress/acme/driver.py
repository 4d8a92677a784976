"""Run an order or a query in an ACME process, and publish the challenge responses that it asks for."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import ClassVar, Final

import msgspec
import trio

from node.core.ingress.acme_challenge import ChallengeResponse
from node.ingress.acme.messages import (
    Failed,
    Issued,
    OrderCertificate,
    QueryRenewal,
    RenewalTime,
    Reply,
    Request,
    ServeChallenge,
)
from orca.errors import NotAvailableError, OrcaError
from orca.host.child_processes import helper_process
from orca.host.host_trust import library_command
from orca.model.units import WallMs

REQUEST_S: Final = 300.0
"""Timeout for a whole order; a CA usually validates within seconds."""


class OrderRejectedError(OrcaError):
    """The CA did not issue a certificate. `kind`: its error type (RFC 8555 §6.7). `retry_s`: its Retry-After."""

    code: ClassVar[str] = "certificate_refused"
    http_status: ClassVar[int] = 502

    def __init__(self, message: str, *, kind: str = "", retry_s: float = 0.0) -> None:
        super().__init__(message)
        self.kind = kind
        self.retry_s = retry_s


async def order_certificate(order: OrderCertificate, publish: Callable[[ChallengeResponse], Awaitable[None]]) -> bytes:
    """Return a new private key and its chain, in PEM. `publish` returns once the challenge response is served.

    Raises OrderRejectedError, NotAvailableError if the process fails, and the errors of `publish`.
    """
    async with _acme_process() as process:
        reply = await _exchange(process, order)
        while isinstance(reply, ServeChallenge):
            await publish(reply.response)
            reply = await _exchange(process, None)
    assert isinstance(reply, Issued), f"an order ended with {type(reply).__name__}"
    return reply.pem


async def renewal_time(query: QueryRenewal) -> WallMs | None:
    """Return when the CA wants a certificate to be renewed, if it says. Raises as `order_certificate` does."""
    async with _acme_process() as process:
        reply = await _exchange(process, query)
    assert isinstance(reply, RenewalTime), f"a query ended with {type(reply).__name__}"
    return reply.at_ms


@asynccontextmanager
async def _acme_process() -> AsyncIterator[trio.Process]:
    with trio.move_on_after(REQUEST_S) as scope:
        async with helper_process(
            library_command("node.ingress.acme.client_process"),
            start_error=lambda reason: NotAvailableError(f"cannot start the ACME process: {reason}"),
        ) as process:
            yield process
    if scope.cancelled_caught:
        raise OrderRejectedError(f"the CA did not finish within {REQUEST_S:g} s")


async def _exchange(process: trio.Process, request: Request | None) -> Reply:
    """Send `request`, or else the empty line that lets an order go on, and return the next reply."""
    assert process.stdin is not None
    assert process.stdout is not None
    content = b"" if request is None else msgspec.json.encode(request)
    with suppress(trio.BrokenResourceError):
        await process.stdin.send_all(content + b"\n")

    line = bytearray()
    while not line.endswith(b"\n"):
        chunk = await process.stdout.receive_some()
        if not chunk:
            raise NotAvailableError(f"the ACME process exited with code {await process.wait()}")
        line += chunk

    reply: Reply = msgspec.json.decode(line, type=Reply)
    if isinstance(reply, Failed):
        raise OrderRejectedError(reply.message, kind=reply.kind, retry_s=reply.retry_s)
    return reply
