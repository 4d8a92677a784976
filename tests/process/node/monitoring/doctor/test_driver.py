"""Two nodes examine each other over a real mesh and real gossip ports; a third does not answer."""

import math
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
import trio

from gossip.codec import Keyring, PacketCodec
from gossip.swim_and_serf_messages import Address
from node.core.clock.real_clock import SystemClock
from node.core.host.disks import disks_of
from node.mesh.driver import Mesh, MeshAddress
from node.mesh.stream_purpose import Purpose
from node.monitoring.doctor.driver import Doctor, ProbeTarget
from orca.model.ids import NodeId, StateRevision
from orca.model.monitoring.doctor import LinkKind, NodeReport
from orca.model.observation import Observation
from orca.model.units import WallMs
from tests.support.gossip.live.member import live_member
from tests.support.node.mesh.credentials import TrustedCluster

A, B, GONE = NodeId("n-a"), NodeId("n-b"), NodeId("n-gone")
KEY = bytes(range(32))
OBSERVATION = Observation(observer=A, at_ms=WallMs(0), state_revision=StateRevision(1))


def codec() -> PacketCodec:
    return PacketCodec(Keyring([KEY], lambda: bytes(12)))


class ShiftedClock(SystemClock):
    """A wall clock that stands still, ahead by `ms`."""

    def __init__(self, ms: int = 0) -> None:
        self._ms = ms

    def wall(self) -> WallMs:
        return WallMs(1_700_000_000_000 + self._ms)


@dataclass
class Clinic:
    """One node's doctor, and the ways that it knows."""

    doctor: Doctor
    ways: list[ProbeTarget]


@pytest.fixture(autouse=True)
def any_latency(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy host is neither a slow link nor a broken one."""
    monkeypatch.setattr("node.monitoring.doctor.checks.RTT_WARNING_MS", math.inf)
    for name in ("gossip_probe.TRY_S", "driver.PING_S", "driver.REPORT_S"):
        monkeypatch.setattr(f"node.monitoring.doctor.{name}", 60.0)


@pytest.fixture
def cluster() -> Iterator[TrustedCluster]:
    made = TrustedCluster()
    yield made
    made.close()


@asynccontextmanager
async def two_clinics(cluster: TrustedCluster, ahead_ms: int = 0) -> AsyncIterator[tuple[Clinic, Clinic]]:
    """Doctors of A and B, which know each other; B's clock is ahead."""
    places: dict[NodeId, MeshAddress] = {}
    async with (
        live_member(str(A), keys=[KEY]) as first,
        live_member(str(B), keys=[KEY]) as second,
        trio.open_nursery() as nursery,
    ):
        made: list[Clinic] = []
        for node, clock in ((A, ShiftedClock()), (B, ShiftedClock(ahead_ms))):
            mesh = Mesh(node, _Even(), address_of=places.get, credentials=cluster.credentials(node))
            ways: list[ProbeTarget] = []
            report = NodeReport(node=node, name=node[2:], version="0.1.0", at_ms=WallMs(0))
            doctor = Doctor(mesh, clock, ways=ways.copy, codec=codec, own=partial(_same, report))
            made.append(Clinic(doctor, ways))
            serving = partial(mesh.run, {Purpose.DOCTOR: doctor.serve}, "127.0.0.1", 0)
            places[node] = await nursery.start(serving)
        for clinic, peer, member in ((made[0], B, second), (made[1], A, first)):
            clinic.ways.append(
                ProbeTarget(node=peer, name=peer[2:], gossip=member.address, mesh=str(places[peer].port))
            )
        yield made[0], made[1]
        nursery.cancel_scope.cancel()


async def _same(report: NodeReport) -> NodeReport:
    return report


class _Even:
    """No chance."""

    def random(self) -> float:
        return 0.5

    def uniform(self, a: float, b: float) -> float:
        return (a + b) / 2


async def test_fully_connected_nodes_are_healthy(cluster: TrustedCluster) -> None:
    async with two_clinics(cluster) as (here, _):
        reply = await here.doctor.examine(OBSERVATION, frozenset({A, B}), trio.lowlevel.checkpoint)
    assert [one.node for one in reply.nodes] == [A, B]
    for one in reply.nodes:
        assert one.report is not None
        assert [link.kind for link in one.report.links] == list(LinkKind)
        assert all(link.is_good for link in one.report.links)
    assert reply.findings == ()
    assert "all are required" in reply.outlook[1]


async def test_unresponsive_node_is_reported_after_a_short_timeout(cluster: TrustedCluster) -> None:
    async with two_clinics(cluster) as (here, there):
        dead = ProbeTarget(node=GONE, name="gone", gossip=Address("127.0.0.1", 9), heard_age_ms=61_000)
        for clinic in (here, there):
            clinic.ways.append(dead)
        with trio.fail_after(20):
            reply = await here.doctor.examine(OBSERVATION, frozenset({A}), trio.lowlevel.checkpoint)
    (missing,) = [one for one in reply.nodes if one.report is None]
    assert missing.node == GONE
    assert missing.problem
    (found,) = [one for one in reply.findings if one.subject == "gone"]
    assert "last seen 1m1s ago" in found.message
    assert len(reply.findings) == 1


async def test_clock_that_is_ahead_is_measured_over_the_mesh(cluster: TrustedCluster) -> None:
    async with two_clinics(cluster, ahead_ms=90_000) as (here, _):
        reply = await here.doctor.examine(OBSERVATION, frozenset({A, B}), trio.lowlevel.checkpoint)
    (other,) = [one for one in reply.nodes if one.node == B]
    assert abs(other.clock_offset_ms - 90_000) <= other.clock_error_ms
    (found,) = reply.findings
    assert found.subject == "b"
    assert "1m30s ahead of the other node" in found.message


def test_each_disk_is_reported_once_and_missing_paths_are_skipped(tmp_path: Path) -> None:
    (one,) = disks_of(str(tmp_path), str(tmp_path / "below"), str(tmp_path), "")
    assert (one.path, one.total_bytes > one.free_bytes > 0) == (str(tmp_path), True)
    memory = disks_of(str(tmp_path), "/dev/shm")
    assert [one.path for one in memory] == [str(tmp_path), "/dev/shm"]
