"""Probe the links to all nodes and collect their reports."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

import msgspec
import trio

from gossip.codec import PacketCodec
from gossip.swim_and_serf_messages import Address
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.rpc import exchange
from node.mesh.stream_purpose import Purpose
from node.monitoring.doctor.checks import fault_tolerance, find_problems
from node.monitoring.doctor.gossip_probe import dial, ping_tcp, ping_udp
from orca.errors import OrcaError, PeerProtocolError
from orca.model.ids import NodeId
from orca.model.monitoring.doctor import DoctorReply, LinkKind, LinkView, NodeExamination, NodeReport
from orca.model.observation import Observation
from orca.timing.clock_rng_ids import Clock

PING_S: Final = 2.0
REPORT_S: Final = 8.0
"""A peer needs up to two ping timeouts to probe its own links before it responds."""
CONCURRENT_MAX: Final = 16
_PING: Final = b"ping"
_REPORT: Final = b"report"
read_report: Final = reader(msgspec.msgpack.Decoder(NodeReport), "doctor report")


class ProbeTarget(msgspec.Struct, frozen=True, kw_only=True):
    """Another node and its addresses; `gossip` is None if unknown.

    `heard_age_ms` is the time since it last acknowledged a probe from this node.
    """

    node: NodeId
    name: str
    gossip: Address | None = None
    mesh: str = ""
    heard_age_ms: int | None = None


class Doctor:
    """Runs diagnostics. `ways` returns the other nodes; `own` returns this node's report without links."""

    def __init__(
        self,
        mesh: Mesh,
        clock: Clock,
        *,
        ways: Callable[[], Sequence[ProbeTarget]],
        codec: Callable[[], PacketCodec],
        own: Callable[[], Awaitable[NodeReport]],
    ) -> None:
        self._mesh = mesh
        self._clock = clock
        self._targets = ways
        self._codec = codec
        self._own = own

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Respond to a peer's ping or report request."""
        asked = await frames.receive()
        if asked == _PING:
            await frames.send((_PING,))
        elif asked == _REPORT:
            await frames.send((msgspec.msgpack.encode(await self.report()),))
        else:
            raise PeerProtocolError(f"unknown doctor request {asked[:40]!r} from {peer}")

    # ------------------------------------------------------------------- this node

    async def report(self) -> NodeReport:
        """Return this node's report, including its links to the other nodes."""
        links: list[LinkView] = []
        limiter = trio.CapacityLimiter(CONCURRENT_MAX)
        async with trio.open_nursery() as nursery:
            for way in self._targets():
                nursery.start_soon(self._probe_links, way, limiter, links)
            own = await self._own()
        order = {kind: number for number, kind in enumerate(LinkKind)}
        links.sort(key=lambda link: (link.peer, order[link.kind]))
        return msgspec.structs.replace(own, at_ms=self._clock.wall(), links=tuple(links))

    async def _probe_links(self, way: ProbeTarget, limiter: trio.CapacityLimiter, links: list[LinkView]) -> None:
        async with limiter, trio.open_nursery() as nursery:
            if way.gossip is not None:
                codec = self._codec()
                for kind, ping in ((LinkKind.UDP, ping_udp), (LinkKind.TCP, ping_tcp)):
                    nursery.start_soon(self._probe_gossip, way, kind, str(way.gossip), ping, codec, links)
            nursery.start_soon(self._probe_mesh, way, links)

    @staticmethod
    async def _probe_gossip(
        way: ProbeTarget,
        kind: LinkKind,
        address: str,
        ping: Callable[[str, Address, PacketCodec], Awaitable[tuple[float | None, str]]],
        codec: PacketCodec,
        links: list[LinkView],
    ) -> None:
        assert way.gossip is not None, "probed only when the address is known"
        rtt_ms, problem = await ping(str(way.node), way.gossip, codec)
        links.append(LinkView(peer=way.node, kind=kind, address=address, rtt_ms=_rounded(rtt_ms), problem=problem))

    async def _probe_mesh(self, way: ProbeTarget, links: list[LinkView]) -> None:
        rtt_ms, problem = None, f"no response within {PING_S:g}s"
        with trio.move_on_after(PING_S):
            try:
                async with self._mesh.connect(way.node, Purpose.DOCTOR) as frames:
                    began = trio.current_time()
                    await frames.send((_PING,))
                    await frames.receive()
                    rtt_ms, problem = (trio.current_time() - began) * 1000, ""
            except OrcaError as error:
                problem = error.message
        if rtt_ms is not None and way.mesh:
            problem = await dial(way.mesh)  # the ping may have used a connection that the peer opened
        links.append(
            LinkView(peer=way.node, kind=LinkKind.MESH, address=way.mesh, rtt_ms=_rounded(rtt_ms), problem=problem)
        )

    # ------------------------------------------------------------------- all nodes

    async def examine(
        self, observation: Observation, voters: frozenset[NodeId], ask_quorum: Callable[[], Awaitable[object]]
    ) -> DoctorReply:
        """Collect every node's report, each with a deadline, and derive the findings.

        `ask_quorum` returns once a quorum of voters has responded. A slow report says nothing about that.
        """
        has_quorum = False

        async def check_quorum() -> None:
            nonlocal has_quorum
            with trio.move_on_after(REPORT_S), suppress(OrcaError):
                await ask_quorum()
                has_quorum = True

        found: list[NodeExamination] = []
        limiter = trio.CapacityLimiter(CONCURRENT_MAX)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(check_quorum)
            for way in self._targets():
                nursery.start_soon(self._examine_peer, way, limiter, found)
            own = await self.report()
        found.append(NodeExamination(node=own.node, name=own.name, report=own, heard_age_ms=0))
        nodes = tuple(
            msgspec.structs.replace(one, is_voter=one.node in voters)
            for one in sorted(found, key=lambda one: (one.name, one.node))
        )
        return DoctorReply(
            observation=observation,
            nodes=nodes,
            findings=find_problems(nodes),
            outlook=fault_tolerance(nodes, has_quorum=has_quorum),
        )

    async def _examine_peer(
        self, way: ProbeTarget, limiter: trio.CapacityLimiter, found: list[NodeExamination]
    ) -> None:
        seen = NodeExamination(node=way.node, name=way.name, heard_age_ms=way.heard_age_ms)
        async with limiter:
            try:
                found.append(await self._fetch(way, seen))
            except OrcaError as error:
                found.append(msgspec.structs.replace(seen, problem=error.message))

    async def _fetch(self, way: ProbeTarget, seen: NodeExamination) -> NodeExamination:
        payload = await exchange(self._mesh, way.node, Purpose.DOCTOR, _REPORT, REPORT_S)
        received_ms = self._clock.wall()
        report = read_report(payload, way.node)
        if report.node != way.node:
            raise PeerProtocolError(f"received the report of a different node, {report.node}")
        # The report was timestamped just before it was sent, so the error is at most the return trip.
        trip_s = next((peer.round_trip_s for peer in self._mesh.peers() if peer.node == way.node), None)
        error_ms = round(1000 if trip_s is None else trip_s * 1000) + 5
        return msgspec.structs.replace(
            seen, report=report, clock_offset_ms=int(report.at_ms - received_ms), clock_error_ms=error_ms
        )


def _rounded(rtt_ms: float | None) -> float | None:
    return None if rtt_ms is None else round(rtt_ms, 2)
