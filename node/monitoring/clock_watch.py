"""Feed the node's clock with readings of the host's and the peers' clocks, and store it for the next run."""

import math
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from node.api.caller import Caller
from node.api.peer_client import PeerClients
from node.core.clock.jumps import TOLERANCE_MS, PeerClock, agree
from node.core.clock.node_clock import NodeClock
from node.core.clock.polling import sleep_until_poll
from node.core.clock.real_clock import SystemClock
from node.store.lmdb_environment import Environment
from node.store.transaction import Database
from orca.errors import OrcaError
from orca.model.access.roles_and_ca_states import ApiRole, NodeRole
from orca.model.ids import NodeId

CHECK_S: Final = 3.0
COMPARE_S: Final = 60.0
SAVE_S: Final = 600.0
"""After a reboot, the stored time is the earliest that it can be."""
PEERS_MAX: Final = 6
_KEY: Final = b"clock"
_CALLER: Final = Caller(actor="figures", origin="local", role=ApiRole.VIEWER)


def load_clock(environment: Environment) -> NodeClock:
    """Return the node's clock, continued from its last run."""
    return NodeClock(SystemClock(), environment.read(lambda view: view.get(Database.LOCAL, _KEY)))


class ClockWatch:
    """While all is well, it asks one peer a minute for the time."""

    def __init__(
        self, clock: NodeClock, environment: Environment, peers: PeerClients, state: Callable[[], ClusterState]
    ) -> None:
        self._clock = clock
        self._environment = environment
        self._peers = peers
        self._state = state
        self._turns = count()
        self._save_at = -math.inf
        self._saved_ms = 0
        self._readings: list[PeerClock] = []

    def offset_s(self) -> float:
        """Return by how much the host's clock seems to be wrong."""
        return self._clock.jumps.host_error_ms(self._readings) / 1000

    async def run(self) -> None:
        """Run until cancelled."""
        clock = self._clock
        compare_at = clock.now() + COMPARE_S
        while True:
            clock.check()
            if clock.now() >= compare_at or clock.jumps.needs_peers(clock.host.boot_ms()):
                await self._compare()
                compare_at = clock.now() + COMPARE_S

            await self._save()
            await sleep_until_poll(CHECK_S)

    async def _save(self) -> None:
        """Store the clock regularly, and when the node's time has jumped or a token has expired."""
        clock = self._clock
        state = self._state()
        known_tokens = clock.expired_tokens
        expiries = {token.id: token.expires_at_ms for token in state.api_tokens.values() if token.expires_at_ms}
        clock.note_tokens(expiries | {token.id: token.expires_at_ms for token in state.join_tokens.values()})

        has_changed = clock.expired_tokens != known_tokens or not agree(clock.jumps.node_ms, self._saved_ms)
        if has_changed or clock.now() >= self._save_at:
            self._saved_ms = clock.jumps.node_ms
            self._save_at = clock.now() + SAVE_S
            record = clock.encode()
            with suppress(OrcaError):  # a node with a full store must still keep time
                await self._environment.write(lambda view: view.put(Database.LOCAL, _KEY, record))

    async def _compare(self) -> None:
        """Read the next member's clock, and several if anything is amiss. Workers are not trusted to set the time."""
        jumps = self._clock.jumps
        nodes = self._state().nodes
        members = [node for node in self._peers.others() if node in nodes and nodes[node].role is NodeRole.MEMBER]
        first = next(self._turns) % max(1, len(members))
        members = members[first:] + members[:first]

        readings = [] if jumps.is_in_doubt else await self._read(members[:1])
        was_well = self.offset_s() * 1000 < TOLERANCE_MS
        if not (was_well and readings and agree(readings[0].node_ms, jumps.node_ms)):
            readings = await self._read(members[:PEERS_MAX])
            jumps.on_peers(self._clock.host.boot_ms(), readings)
        self._readings = readings

    async def _read(self, nodes: list[NodeId]) -> list[PeerClock]:
        readings: list[PeerClock] = []

        async def read(node: NodeId) -> None:
            with suppress(OrcaError):
                async with self._peers.client(node, _CALLER) as client:
                    began_ms = self._clock.host.boot_ms()
                    reply = await client.quorum()
                    trip_ms = self._clock.host.boot_ms() - began_ms
                if trip_ms < TOLERANCE_MS:  # a reading can be off by half of the round trip
                    node_ms = reply.observation.at_ms - began_ms - trip_ms // 2
                    readings.append(PeerClock(node_ms + reply.host_clock_lead_ms, node_ms))

        with trio.move_on_after(CHECK_S):
            async with trio.open_nursery() as nursery:
                for node in nodes:
                    nursery.start_soon(read, node)
        return readings
