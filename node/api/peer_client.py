"""Forward API requests to other nodes, as HTTP over a mesh stream.

Only requests that need another node's runtime, logs, processes or event log are forwarded, because every node has the
replicated state. A request is forwarded at most once. The stream's subject carries the caller, which the receiver
verifies again (`forwarded_identity.py`). Every wait has a timeout, and a node that gossip reports as gone is skipped.
"""

from collections.abc import AsyncGenerator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Final

import trio

from node.api.caller import Caller
from node.api.forwarded_identity import encode_identity
from node.core.state.freshness import StateReader
from orca.client.api import NodeClient
from orca.client.liveness import WatchedStream
from orca.client.node_discovery import NodeAddress
from orca.errors import NodeUnreachableError, OrcaError
from orca.http import Connect
from orca.model.ids import NodeId
from orca.model.nodes.members import MemberView
from orca.model.observation import NodeSilence
from orca.model.units import format_duration

CONNECT_S: Final = 3.0
RESPONSE_TIMEOUT_S: Final = 8.0
"""Timeout for a complete response. The peer allows its own runtime 5 s."""

Connector = Callable[[NodeId, bytes], AbstractAsyncContextManager[trio.abc.Stream]]
"""Opens a stream with a subject to a node. Raises NodeUnreachableError or the error that the node returns."""


class PeerClients:
    """API clients for the other nodes. Without `connect` the node never forwards a request."""

    def __init__(
        self, reader: StateReader, members: Callable[[], tuple[MemberView, ...]], connect: Connector | None
    ) -> None:
        self._reader = reader
        self._members = members
        self._connect = connect

    def can_forward(self, caller: Caller) -> bool:
        """Return whether a request of `caller` may be forwarded: only once."""
        return self._connect is not None and not caller.is_relayed

    def others_for(self, caller: Caller) -> tuple[NodeId, ...]:
        """Return the nodes to which a request of `caller` fans out."""
        return self.others() if self.can_forward(caller) else ()

    @asynccontextmanager
    async def client(
        self, node: NodeId, caller: Caller, *, answer_s: float = RESPONSE_TIMEOUT_S
    ) -> AsyncGenerator[NodeClient]:
        """Yield a single-request client for `node` that acts as `caller`. Raises NodeUnreachableError."""
        assert self._connect is not None, "callers check `can_forward`"
        member = self._member(node)
        if member is not None and member.state.is_gone:
            raise NodeUnreachableError(f"gossip reports the node as {member.state.value}")
        subject = encode_identity(caller, self._reader.observation().state_revision)
        async with AsyncExitStack() as stack:
            try:
                with trio.fail_after(CONNECT_S):
                    stream = await stack.enter_async_context(self._connect(node, subject))
            except trio.TooSlowError as error:
                raise NodeUnreachableError(f"connection timed out after {CONNECT_S:g}s") from error
            address = NodeAddress(label=f"node {self._name(node)}")
            client = NodeClient(
                address, timeout_s=answer_s, connect=_once(WatchedStream(stream, partial(self._is_alive, node)))
            )
            stack.push_async_callback(client.aclose)
            yield client

    def others(self) -> tuple[NodeId, ...]:
        """Return the other nodes, except those that have left permanently."""
        own = self._reader.observation().observer
        members = self._members()
        found = [one.id for one in members if one.id is not None and not one.state.is_for_good]
        return tuple(sorted(node for node in dict.fromkeys(found) if node != own))

    def unreachable(self, node: NodeId, error: Exception) -> NodeSilence:
        """Describe an unreachable `node`, with the age of its last known state."""
        member = self._member(node)
        age_ms: int | None = None
        if member is not None:
            age_ms = member.state_age_ms if member.heard_age_ms is None else member.heard_age_ms
        reason = error.message if isinstance(error, OrcaError) else f"no response within {RESPONSE_TIMEOUT_S:g}s"
        return NodeSilence(node=node, name=self._name(node), reason=reason, age_ms=age_ms)

    async def _is_alive(self, node: NodeId) -> bool:
        member = self._member(node)
        return member is None or not member.state.is_gone

    def _member(self, node: NodeId) -> MemberView | None:
        return next((one for one in self._members() if one.id == node), None)

    def _name(self, node: NodeId) -> str:
        member = self._member(node)
        return str(node) if member is None else member.name


def describe_unreachable(silence: NodeSilence) -> str:
    """Format an unreachable node as a message."""
    known = "" if silence.age_ms is None else f"; last seen {format_duration(round(silence.age_ms / 1000))} ago"
    return f"{silence.name} ({silence.node}) is unreachable: {silence.reason}{known}"


def _once(stream: trio.abc.Stream) -> Connect:
    """Return a connector that yields `stream` once."""
    left: list[trio.abc.Stream] = [stream]

    async def connect() -> trio.abc.Stream:
        await trio.lowlevel.checkpoint()
        if not left:
            raise ConnectionError("connection lost")
        return left.pop()

    return connect
