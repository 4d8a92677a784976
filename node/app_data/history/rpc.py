"""Ask the owner of a project's volumes about its snapshots: the messages and the client of `Purpose.HISTORY`."""

from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.lookup import failover_group_of
from consensus.state.queries.restores.returning_volumes import outlasts_volumes
from node.app_data.pool.history_record import History
from node.mesh.driver import Mesh
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc
from node.mesh.stream_purpose import Purpose
from orca.errors import OrcaError
from orca.model.failover.reports import SnapshotId
from orca.model.ids import NodeId
from orca.model.units import WallMs

TIMEOUT_S: Final = 10.0


class _Query(msgspec.Struct, frozen=True, kw_only=True):
    group: str


class ListSnapshots(_Query, frozen=True, tag="list"):
    """Asks for the whole history."""


class PinForRelease(_Query, frozen=True, tag="release"):
    """Pins the present data as that from before the project's next release."""


class FindSnapshot(_Query, frozen=True, tag="find"):
    """Asks for `snapshot`, or else for the data of `at_ms`, or else for the present data. The result is kept a while.

    If `release` is set, it began at `at_ms`, and the snapshot that was taken for it is preferred.
    """

    snapshot: SnapshotId | None = None
    at_ms: WallMs | None = None
    release: int = 0


class FoundSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """`snapshot` has the data of `at_ms` of the volumes named `entries`."""

    snapshot: SnapshotId
    at_ms: WallMs
    entries: tuple[str, ...]
    is_ambiguous: bool = False


class HistoryReply(msgspec.Struct, frozen=True, kw_only=True):
    """The response to any query."""

    history: History = History()
    found: FoundSnapshot | None = None


type Query = ListSnapshots | PinForRelease | FindSnapshot
type HistoryRpc = Rpc[Query, HistoryReply]


def history_rpc(mesh: Mesh, handle: Callable[[Query], Awaitable[HistoryReply]]) -> HistoryRpc:
    """Return the client and server. `handle` responds on this node."""

    async def serve(_peer: NodeId, query: Query) -> HistoryReply:
        return await handle(query)

    read_query: Callable[[bytes, NodeId], Query] = reader(msgspec.msgpack.Decoder(Query), "history query")
    read_reply = reader(msgspec.msgpack.Decoder(HistoryReply), "history reply")
    return Rpc(mesh, Purpose.HISTORY, serve, read_query, read_reply, timeout_s=TIMEOUT_S)


async def pin_last_data(history: HistoryRpc, state: ClusterState, volume: str) -> WallMs | None:
    """Have the owner of a pooled volume keep its present data before a removal. Return the time that selects it."""
    group = failover_group_of(state, (volume,))
    if group is None or not outlasts_volumes(state, group):
        return None
    try:
        reply = await history.call(group.owner, FindSnapshot(group=group.id))
    except OrcaError:  # a full pool must not prevent the removal, and the earlier snapshots stay all the same
        return None
    return None if reply.found is None else reply.found.at_ms
