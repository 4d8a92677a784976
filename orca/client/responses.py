"""Decode API responses and errors, independent of the transport. Does not import trio."""

from typing import Protocol

import msgspec

from orca.client.node_discovery import NodeAddress
from orca.errors import (
    UNREADABLE,
    ErrorBody,
    ErrorEnvelope,
    NodeUnreachableError,
    NotFoundError,
    OrcaError,
    PeerProtocolError,
    ProposalLostError,
    from_body,
)


class RawResponse(Protocol):
    """A complete HTTP response."""

    @property
    def status(self) -> int:
        """HTTP status code."""
        ...

    @property
    def body(self) -> bytes:
        """Response body."""
        ...


class Reader(Protocol):
    """Transport for read-only calls."""

    async def call(self, method: str, target: str) -> RawResponse:
        """Return the response. Raises the node's error for a status of 400 or more."""
        ...


class LogLine(msgspec.Struct, frozen=True, kw_only=True):
    """The last line of a failed log stream."""

    error: ErrorBody


class BuildLine(msgspec.Struct, frozen=True, kw_only=True):
    """One line of a build stream: output or, at the end, the image or an error."""

    line: str = ""
    image: str | None = None
    error: ErrorBody | None = None


def decoded[T](body: bytes, kind: type[T], what: str) -> T:
    """Decode `body` as `kind`. Raises `PeerProtocolError`."""
    try:
        return msgspec.json.decode(body, type=kind)
    except UNREADABLE as error:
        raise PeerProtocolError(
            f"the response to {what} is not a valid {kind.__name__}: {error}",
            hint="the node and this client may have different versions",
        ) from error


def decode_error(status: int, body: bytes, what: str) -> OrcaError:
    """Convert an error response to an OrcaError."""
    if not body and status == NotFoundError.http_status:
        return NotFoundError(f"{what}: not found")
    try:
        return from_body(msgspec.json.decode(body, type=ErrorEnvelope).error)
    except UNREADABLE:
        return PeerProtocolError(
            f"{what} returned status {status} without an Orca error body",
            hint="check that the address belongs to an Orca node",
        )


def unreachable(address: NodeAddress, why: str) -> NodeUnreachableError:
    """Build the error for an unreachable node."""
    hint = (
        "select another with --node or ORCA_NODE, or start one: a new or wiped host joins its cluster with "
        "`orca join`, whereas `orca up` without a node's data creates a new cluster"
    )
    if address.ssh is not None:
        hint = f"check that `ssh {address.ssh.url}` logs in, and run `sudo orca system status` there"
    elif "certificate_verify_failed" in why:
        hint = (
            "pass --ca with the output of `orca ca show --pem` for a node, or of `orca ca show --ingress` for a domain "
            "without a public certificate; `orca certs` on a node shows whether one has arrived"
        )
    return NodeUnreachableError(f"cannot connect to a node at {address}: {why}", hint=hint)


def lost(address: NodeAddress, why: str, *, is_write: bool) -> OrcaError:
    """Build the error for a request without a response. For a write, the outcome is unknown."""
    if not is_write:
        return unreachable(address, why)
    return ProposalLostError(
        f"the change may or may not have been applied by the node at {address}: {why}",
        hint="check `orca status`, then retry if needed",
    )


def reason_of(error: OSError) -> str:
    """Return the most specific message in `error`, which may wrap one error per address."""
    inner = error.__cause__
    if isinstance(inner, BaseExceptionGroup):
        inner = inner.exceptions[0]
    found = inner if isinstance(inner, OSError) else error
    return (found.strerror or str(found)).lower()
