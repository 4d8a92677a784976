"""Merge the logs of replaced replicas from every node."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from typing import Final

import trio

from node.api.caller import Caller
from node.api.peer_client import RESPONSE_TIMEOUT_S, PeerClients, describe_unreachable
from node.api.query_param_types import LogsQuery
from node.core.replica_selector import ReplicaSelector
from node.core.state_freshness import StateReader
from node.workloads.log_merge import merge_logs
from node.workloads.previous_logs.keeper import PreviousLogs
from orca.errors import InvalidRequestError, NotFoundError, OrcaError
from orca.model.core_api_view import LogRecord
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.units import WallMs

_BUFFER: Final = 256


@dataclass(frozen=True)
class PreviousLogsRequest:
    """One request for `previous` logs.

    A node that cannot provide its logs is reported in a record of the stream `orca` that has no allocation.
    """

    local: PreviousLogs
    peers: PeerClients
    reader: StateReader
    caller: Caller
    query: LogsQuery

    @asynccontextmanager
    async def open(self) -> AsyncGenerator[AsyncIterator[LogRecord], None]:
        """Stream the lines by time. Raises NotFoundError for an unknown service."""
        query = self.query
        selection = ReplicaSelector(service=query.service, allocation=query.allocation, projects=self.caller.projects)
        self.local.check_service(selection)
        async with trio.open_nursery() as nursery:
            send, receive = trio.open_memory_channel[LogRecord](_BUFFER)
            nursery.start_soon(self._read_local, selection, send)
            readers = [receive]
            for node in self.peers.others_for(self.caller):
                send, receive = trio.open_memory_channel[LogRecord](_BUFFER)
                nursery.start_soon(self._read_peer, node, send)
                readers.append(receive)
            async with aclosing(merge_logs(readers)) as lines:
                yield lines
            nursery.cancel_scope.cancel()

    @property
    def _since_ms(self) -> WallMs | None:
        return None if self.query.since_ms is None else WallMs(self.query.since_ms)

    async def _read_local(self, selection: ReplicaSelector, send: trio.MemorySendChannel[LogRecord]) -> None:
        logs = self.local.logs(
            selection, tail=self.query.tail, since_ms=self._since_ms, is_redacted=self.query.redacted
        )
        async with send, logs as records:
            async for record in records:
                await send.send(record)

    async def _read_peer(self, node: NodeId, send: trio.MemorySendChannel[LogRecord]) -> None:
        async with send:
            try:
                await self._relay(node, send)
            except NotFoundError:
                return  # the node has not heard of the service yet, so it has run none of its replicas
            except InvalidRequestError as error:
                name = self.peers.unreachable(node, error).name
                await send.send(self._notice(f"{name} runs an older version of Orca, which keeps none; upgrade it"))
            except (OrcaError, trio.TooSlowError) as error:
                await send.send(self._notice(describe_unreachable(self.peers.unreachable(node, error))))

    async def _relay(self, node: NodeId, send: trio.MemorySendChannel[LogRecord]) -> None:
        async with (
            self.peers.client(node, self.caller) as client,
            client.logs(
                service=self.query.service,
                allocation=self.query.allocation,
                tail=self.query.tail,
                since_ms=self._since_ms,
                is_redacted=self.query.redacted,
                is_previous=True,
            ) as records,
        ):
            while True:
                with trio.fail_after(RESPONSE_TIMEOUT_S):
                    record = await anext(records, None)
                if record is None:
                    return
                await send.send(record)

    def _notice(self, reason: str) -> LogRecord:
        return LogRecord(
            service=self.query.service or ServiceId(""),
            allocation=AllocationId(""),
            slot=0,
            at_ms=self.reader.observation().at_ms,
            stream="orca",
            text=f"previous logs may be incomplete: {reason}",
        )
