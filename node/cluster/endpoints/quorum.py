"""The Raft group: `/v1/quorum`."""

import contextlib
from dataclasses import dataclass
from typing import Final

import msgspec
import trio

from node.api.permissions import ADMIN, VIEWER, Permission, Scope
from node.api.query_param_types import QuorumQuery
from node.api.routing import BodyKind, Call, NoBody, NoQuery, route
from node.cluster.replication.quorum_api_operations import Quorum
from node.core.state.freshness import StateReader
from orca.errors import ConflictError, NotAvailableError, OrcaError, PayloadTooLargeError, UnsupportedMediaTypeError
from orca.model.nodes.quorum import QuorumReply, RecoverRequest

LEADER_S: Final = 2.0
"""Timeout for querying the leader; after it, details that only the leader knows are omitted."""


@dataclass(frozen=True)
class QuorumEndpoints:
    """Endpoints that show and recover the Raft group."""

    quorum: Quorum
    reader: StateReader

    @route(
        "GET",
        "/v1/quorum",
        Permission(VIEWER, Scope.SHARED),
        summary="Show the Raft group as seen by this node",
        tag="cluster",
    )
    async def show_quorum(self, call: Call[QuorumQuery, NoBody]) -> QuorumReply:
        """Fall back to the local view if there is no leader or it does not respond in time."""
        own = self.quorum.describe(self.reader.observation())
        if not call.query.from_leader or call.far is None or own.leader in (None, own.observation.observer):
            return own
        with trio.move_on_after(LEADER_S), contextlib.suppress(OrcaError):
            async with call.far.client(own.leader, call.caller) as leader:
                told = await leader.quorum()
                return msgspec.structs.replace(own, members=told.members, last_change=told.last_change)
        return own

    @route(
        "POST",
        "/v1/quorum/recover",
        Permission(ADMIN, Scope.CLUSTER, action="recover_quorum", is_audited_here=True, is_about_node=True),
        summary="Force a new quorum from this node's log after a permanent loss of quorum",
        tag="cluster",
        body=BodyKind.JSON_OR_EMPTY,
        errors=(ConflictError, NotAvailableError, UnsupportedMediaTypeError, PayloadTooLargeError),
    )
    async def recover_quorum(self, call: Call[NoQuery, RecoverRequest]) -> QuorumReply:
        """Respond once this node leads the new single-voter group."""
        await self.quorum.recover(is_forced=call.body.force)
        return self.quorum.describe(self.reader.observation())
