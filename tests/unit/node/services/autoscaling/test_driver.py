"""The autoscaling driver scales replicas from metrics and explains its decisions."""

from collections.abc import Iterable
from typing import Any

import trio

from node.api.query_param_types import SeriesOf
from node.services.autoscaling.driver import INTERVAL_S, Autoscaler
from node.services.autoscaling.load_metrics import IN_USE, loads_of
from node.services.autoscaling.scale_from_zero import ServiceWaker
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.monitoring.timeseries import SeriesPoint, SeriesReply, SeriesView
from orca.model.services.views import RolloutState
from orca.model.spec.scaling import ScaleSpec
from orca.model.spec.service import Resources, RouteSpec
from orca.model.units import MilliCpu
from tests.support.consensus.desired_state import make_spec
from tests.support.node.scheduling import Admitted

WEB = ServiceId("default/web")
SCALE = ScaleSpec(copies_min=2, copies_max=6, cpu_percent=50, answers_per_s=100)
SPEC = make_spec(replicas=2, scale=SCALE, resources=Resources(cpu_milli=MilliCpu(500)))


def series(figure: str, *values: float, allocation: str | None = None, node: str = "n-a") -> SeriesView:
    points = tuple(SeriesPoint(number, value, value) for number, value in enumerate(values))
    allocation_id = None if allocation is None else AllocationId(allocation)
    return SeriesView(figure=figure, node=NodeId(node), service=WEB, allocation=allocation_id, points=points)


class Busy(Admitted):
    """Each replica of web takes `cpu` thousandths of a core."""

    is_leader = True
    cpu = 100.0
    used_at_ms = 0

    @property
    def blocked(self) -> dict[ServiceId, str]:
        return {} if self.plan is None else self.plan.blocked

    async def measure(self, of: SeriesOf, figure: str, since_s: int) -> SeriesReply:
        found: Iterable[SeriesView] = ()
        if figure == IN_USE and self.at_ms - self.used_at_ms < since_s * 1000:
            found = [series(figure, 1.0)]
        if of is SeriesOf.REPLICAS:
            found = [series(figure, self.cpu, allocation=one.id) for one in self.state.allocations_of(WEB)]
        return SeriesReply(observation=self.observation(), step_s=15, series=tuple(found))


async def test_busy_service_scales_up_idle_scales_down_and_why_explains_it() -> None:
    world = Busy()
    world.put(SPEC)
    world.settle()
    scaling = Autoscaler(world, world, world.measure, lambda: world.statuses)

    async def look(times: int) -> int:
        for _ in range(times):
            world.at_ms += round(INTERVAL_S * 1000)
            await scaling.scale_once()
            world.settle()
        return world.serving(WEB)

    assert await look(4) == 2
    world.cpu = 500
    assert await look(2) == 4
    assert "CPU usage is 100% (target 50%)" in str(world.node_admin.explain_placement(WEB).scaling)
    assert world.record().rollout.state is RolloutState.COMPLETED
    assert await look(8) == 6
    assert "[service.scale] allows at most 6" in str(world.node_admin.explain_placement(WEB).scaling)
    world.cpu = 10
    assert await look(60) == 2
    assert "at most" not in str(world.node_admin.explain_placement(WEB).scaling)


async def test_idle_service_scales_to_zero_and_wakes_on_request() -> None:
    world = Busy()
    scale = ScaleSpec(copies_min=0, copies_max=3, answers_per_s=50, idle_s=600)
    fields: Any = {"replicas": 1, "scale": scale, "routes": (RouteSpec(domain="a.example"),)}
    world.put(make_spec(**fields))
    world.settle()
    scaling = Autoscaler(world, world, world.measure, lambda: world.statuses)
    waking = ServiceWaker(world, world)

    async def look(times: int) -> int:
        for _ in range(times):
            world.at_ms += round(INTERVAL_S * 1000)
            await scaling.scale_once()
            world.settle()
        return world.serving(WEB)

    assert await look(39) == 1, "nobody came, but it is new"
    world.used_at_ms = world.at_ms
    assert await look(39) == 1
    assert await look(2) == 0
    assert world.record().sleeps
    assert "no requests for 10m" in str(world.node_admin.explain_placement(WEB).scaling)
    assert await look(10) == 0

    async with trio.open_nursery() as nursery:
        nursery.start_soon(waking.run)
        for _ in range(3):
            waking.wanted(WEB)
        while world.record().sleeps:
            await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()
    world.settle()
    assert world.serving(WEB) == 1
    assert await look(30) == 1, "who was woken stays for a while"
    assert await look(20) == 0
    world.put(make_spec(image="web:2", **fields))
    world.settle()
    assert world.serving(WEB) == 1, "what is new is tried"


def test_unready_replicas_and_unresponsive_nodes_are_excluded() -> None:
    replicas = [series("cpu_milli", 250, 350, allocation="a"), series("cpu_milli", 500, allocation="starts")]
    proxies = [series("answers_per_s", 120, 180), series("answers_per_s", 50, node="n-b")]
    cpu, answers = loads_of(SPEC, {AllocationId("a")}, [*replicas, *proxies], is_whole=True)
    assert (cpu.total, cpu.measured) == (300 / 250, 1)
    assert (answers.total, answers.measured) == (2.0, 2)
    assert loads_of(SPEC, (), proxies, is_whole=False)[0].measured == 0
    assert loads_of(SPEC, (), (), is_whole=True)[0].total == 0, "nobody asked for it"
