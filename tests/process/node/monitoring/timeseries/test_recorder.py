"""The metrics recorder, from sources to events, with fake sources and clock and a real store."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from consensus.state.cluster import ClusterState
from node.alerts.event_retention import RetainedEvents
from node.alerts.possible_causes import possible_causes
from node.app_data.space_usage import describe_largest
from node.monitoring.timeseries.recorder import POLLS_PER_S, MetricsCollector
from node.monitoring.timeseries.silent_failure_metrics import SilentFailures
from node.monitoring.timeseries.store import SeriesStore
from node.monitoring.timeseries.traffic_context import TrafficContext
from node.proxy.request_metrics import RequestMetrics, ServiceTraffic
from node.store.data_directory import DataDirectory
from node.store.event_log import EventLog
from node.store.lmdb_environment import Environment
from orca.model.alerts.custom_rules import OwnRule
from orca.model.alerts.views import AlertRule
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.ids import AllocationId, NodeId, ServiceId, SpecRevision
from orca.model.monitoring.views import StatsView
from orca.model.replicas.allocation import Allocation
from orca.model.units import Instant, WallMs

NODE, WEB = NodeId("n-1"), ServiceId("default/web")
NOON_MS = 1_700_000_040_000 // 60_000 * 60_000


class World:
    """Everything that is measured."""

    def __init__(self) -> None:
        self.at_s = 0.0
        self.own_figures: dict[str, float] = {"node_cpu_share": 0.5, "node_memory_share": 0.4}
        self.memory: dict[str, float] = {}
        self.traffic = RequestMetrics()
        self.waiting: dict[ServiceId, float] = {}
        self.asked: list[int] = []
        self.offset_s = 0.0
        self.rules: dict[str, OwnRule] = {}

    def now(self) -> Instant:
        return Instant(self.at_s)

    def wall(self) -> WallMs:
        return WallMs(NOON_MS + round(self.at_s * 1000))

    def quick(self) -> Mapping[str, float]:
        return self.own_figures

    def slow(self) -> Mapping[str, float]:
        return {"disk_free_share": 0.5}

    def services(self) -> Mapping[ServiceId, ServiceTraffic]:
        return self.traffic.all()

    def queues(self) -> Mapping[ServiceId, float]:
        return self.waiting

    def take_active_services(self) -> Sequence[ServiceId]:
        return (WEB,)

    def own(self) -> Sequence[Allocation]:
        return [
            Allocation(id=AllocationId(name), service=WEB, slot=0, node=NODE, revision=SpecRevision(1), template="t")
            for name in self.memory
        ]

    async def measure(self, replicas: Sequence[Allocation]) -> tuple[StatsView, ...]:
        self.asked.append(len(replicas))
        return tuple(
            StatsView(
                allocation=one.id,
                service=one.service,
                slot=one.slot,
                cpu_milli=250,
                memory_bytes=int(self.memory[one.id] * 1000),
                memory_bytes_max=1000,
            )
            for one in replicas
        )


class Noted(EventLog):
    """Events as they come; nobody writes them."""

    @property
    def told(self) -> list[NodeEvent]:
        return list(self._buffer)


@pytest.fixture
def environment(tmp_path: Path) -> Iterator[Environment]:
    with DataDirectory.open(tmp_path / "data") as directory, Environment.open(directory) as opened:
        yield opened


@pytest.fixture
def world() -> World:
    return World()


def make(world: World, environment: Environment, **sources) -> tuple[MetricsCollector, Noted]:
    events = Noted(environment, NODE, RetainedEvents)
    figures = MetricsCollector(
        "n1",
        world,
        SeriesStore(environment),
        events,
        world,
        world,
        world,
        traffic=TrafficContext(lambda _report: None, lambda: SimpleNamespace(services={})),
        silent_failures=SilentFailures(lambda: None, None, world),
        clock_offset_s=lambda: world.offset_s,
        own_rules=lambda: world.rules,
        **sources,
    )
    return figures, events


def tick(world: World, figures: MetricsCollector, seconds: int = 1) -> None:
    for _ in range(seconds):
        world.at_s += 1
        figures.tick()


def series(figures: MetricsCollector, name: str) -> float | None:
    minute = figures.recorder.minute()
    values = None if minute is None else minute.series.get(name)
    return None if values is None else [one for one in values if one == one][-1]  # noqa: PLR0124


async def test_all_metrics_are_recorded_every_second(world: World, environment: Environment) -> None:
    figures, _ = make(world, environment)
    world.memory["aaa"] = 0.5
    figures._usage.update(*await world.measure(world.own()))
    tick(world, figures)
    for _ in range(7):
        world.traffic.add(WEB, "*/", 200, 0.001)
    tick(world, figures)
    assert series(figures, "node_cpu_share node") == 0.5
    assert series(figures, "memory_bytes copy default/web 0 aaa") == 500.0
    assert series(figures, "cpu_milli copy default/web 0 aaa") == 250.0
    assert series(figures, "answers_per_s service default/web") == 7.0


async def test_custom_rule_applies_from_the_next_second_until_removed(world: World, environment: Environment) -> None:
    figures, events = make(world, environment)
    busy = OwnRule(name="busy", metric="node_cpu_share", limit=0.4, clear=0.3, hold_s=0.0, severity=Severity.ERROR)
    world.rules["busy"] = busy
    tick(world, figures, 3)
    world.rules.clear()
    tick(world, figures)
    assert [(one.kind, one.figure, one.message) for one in events.told] == [
        (EventKind.FIGURE_EXCEEDED, "rule:busy", "n1: node_cpu_share is 50 %, at or above 40 % (rule busy)"),
        (EventKind.FIGURE_SETTLED, "rule:busy", "n1: no longer monitored (rule busy)"),
    ]


async def test_threshold_breach_and_recovery_are_replica_events(world: World, environment: Environment) -> None:
    figures, events = make(world, environment)
    for share, seconds in ((0.95, 70), (0.5, 70)):
        world.memory["aaa"] = share
        figures._usage.update(*await world.measure(world.own()))
        tick(world, figures, seconds)
    raised, settled = events.told
    assert (raised.kind, raised.figure, raised.severity) == (
        EventKind.FIGURE_EXCEEDED, "memory_share", Severity.WARNING
    )  # fmt: skip
    assert (raised.service, raised.allocation) == (WEB, AllocationId("aaa"))
    assert raised.message == "web.1: 95% of its memory limit in use"
    assert settled.kind is EventKind.FIGURE_SETTLED
    assert settled.message == "web.1: 50% of its memory limit in use (recovered)"


async def until(holds: Callable[[], bool]) -> None:
    with trio.fail_after(1_000_000):
        while not holds():  # noqa: ASYNC110 - a thread makes it hold, and the clock is virtual
            await trio.sleep(0.5)


async def test_minutes_and_open_alerts_persist_and_replicas_are_polled_in_turns(
    world: World, environment: Environment, nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    began = trio.current_time()
    world.memory = {f"a{number:03}": 0.99 for number in range(POLLS_PER_S * 3)}
    world.own_figures["node_memory_share"] = 0.99
    store = SeriesStore(environment)

    class Timed(World):
        def now(self) -> Instant:
            return Instant(trio.current_time() - began)

        def wall(self) -> WallMs:
            return WallMs(NOON_MS + round((trio.current_time() - began) * 1000))

    timed = Timed()
    timed.memory, timed.own_figures, timed.offset_s = world.memory, world.own_figures, 30.0
    figures, events = make(timed, environment)
    nursery.start_soon(figures.run)
    await until(lambda: "node_memory_share" in {one.figure for one in store.load_open()})
    await until(lambda: any(one.figure == "clock_offset_s" for one in events.told))
    found: dict[str, object] = {}

    def kept() -> bool:
        found.update(store.read(0, NOON_MS, lambda _: True, by_seconds=False))
        return "memory_bytes copy default/web 0 a007" in found

    await until(kept)
    assert "node_cpu_share node" in found
    assert set(timed.asked) == {POLLS_PER_S}
    nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("figure", "name"), [("disk_free_share", "shop/plain"), ("pool_free_share", "shop/pooled")])
async def test_space_alert_names_the_largest_volume(world, environment, autojump_clock, figure, name):
    async def largest_volumes(only_pooled):
        sizes = {"shop/pooled": 2**31} | ({} if only_pooled else {"shop/plain": 2**32})
        return describe_largest(ClusterState(), sizes)

    world.slow = lambda: {figure: 0.04}
    figures, events = make(world, environment, largest_volumes=largest_volumes)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(figures._poll_disks)
        await until(lambda: bool(figures._slow))
        nursery.cancel_scope.cancel()
    tick(world, figures, 70)

    (raised,) = events.told
    assert f"; largest volumes: {name} " in raised.message
    finding = SimpleNamespace(
        rule=AlertRule.DISK_PRESSURE, name="n1", largest_volume=raised.largest_volume, figures={figure}
    )
    assert possible_causes(finding)[0].cause.startswith(f"volume {name} takes ")
