"""Exec probes, and the driver that runs probes."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import MockClock

from node.runtime.interface import ExecRequest, LogStream
from node.runtime.pause_lock import PauseLock
from node.workloads.health.machine import BecameReady, BecameUnready, HealthTransition, LivenessFailed
from node.workloads.health.probe_runner import CheckResult, ExecOutcome, HealthDriver, ProbeSet, exec_through, run_check
from orca.errors import InstanceNotFoundError
from orca.model.ids import AllocationId
from orca.model.replicas.allocation import Endpoint
from orca.model.spec.service import ExecCheck, HealthCheck, ProbeSpec, Protocol, TcpCheck
from orca.model.units import Instant, WallMs

ALLOCATION = AllocationId("a23456723456")


class TrioClock:
    def now(self) -> Instant:
        return Instant(trio.current_time())

    def wall(self) -> WallMs:
        return WallMs(0)


async def ask(check: HealthCheck, *endpoints: Endpoint, timeout_s: float = 5.0) -> CheckResult:
    return await run_check(check, endpoints=endpoints, main_port=8080, timeout_s=timeout_s, exec_=None)


async def test_port_without_an_endpoint_is_reported() -> None:
    udp = Endpoint(port=8080, host="127.0.0.1", host_port=1, protocol=Protocol.UDP)
    assert (await ask(TcpCheck(), udp)).detail == "port 8080 of the instance cannot be reached from its node"
    nothing = await run_check(TcpCheck(), endpoints=(), main_port=None, timeout_s=1.0, exec_=None)
    assert nothing.detail == "neither the check nor the service specifies a port"


async def test_exec_probe_passes_on_exit_code_zero_and_else_shows_the_last_line() -> None:
    async def call(command: tuple[str, ...]) -> ExecOutcome:
        return ExecOutcome(exit_code=int(command[0]), output="first\nno space left\n")

    async def check(code: str) -> CheckResult:
        return await run_check(ExecCheck(command=(code,)), endpoints=(), main_port=None, timeout_s=1.0, exec_=call)

    assert (await check("0")).ok
    assert await check("3") == CheckResult(ok=False, detail="exit code 3: no space left")


async def test_every_exec_error_is_a_probe_failure(autojump_clock: MockClock) -> None:
    async def gone(_: tuple[str, ...]) -> ExecOutcome:
        raise InstanceNotFoundError("there is no instance of a23456723456")

    async def broken(_: tuple[str, ...]) -> ExecOutcome:
        raise KeyError("surprise")

    async def hangs(_: tuple[str, ...]) -> ExecOutcome:
        await trio.sleep_forever()
        raise AssertionError

    check = ExecCheck(command=("true",))
    for call, words in ((gone, "no instance"), (broken, "KeyError"), (hangs, "did not respond"), (None, "cannot run")):
        result = await run_check(check, endpoints=(), main_port=None, timeout_s=2.0, exec_=call)
        assert not result.ok
        assert words in result.detail


class LoudSession:
    """Prints a lot, then ends with 7."""

    def __init__(self) -> None:
        self._left = 100

    async def send(self, chunk: bytes) -> None:
        raise AssertionError("a probe sends nothing")

    async def close_stdin(self) -> None: ...

    async def receive(self) -> tuple[LogStream, bytes] | None:
        await trio.lowlevel.checkpoint()
        self._left -= 1
        return (LogStream.STDOUT, b"x" * 1000 + b"\nthe end") if self._left else None

    async def resize(self, rows: int, columns: int) -> None: ...

    async def exit_code(self) -> int:
        return 7


class LoudRuntime:
    def exec(self, allocation: AllocationId, request: ExecRequest) -> object:
        @asynccontextmanager
        async def session() -> AsyncIterator[LoudSession]:
            assert request.command == ("check",)
            yield LoudSession()

        return session()


async def test_exec_output_is_bounded_and_its_end_is_kept() -> None:
    outcome = await exec_through(LoudRuntime(), ALLOCATION)(("check",))  # type: ignore[arg-type]
    assert outcome.exit_code == 7
    assert len(outcome.output) <= 4096
    assert outcome.output.endswith("the end")


class BusyEngine(LoudSession):
    """A runtime and its session: the process starts after `start_s` and runs for `run_s`."""

    def __init__(self, start_s, run_s):
        self._starts_at = trio.current_time() + start_s
        self._run_s = run_s

    @asynccontextmanager
    async def exec(self, allocation, request):
        yield self

    async def wait_started(self):
        await trio.sleep_until(self._starts_at)

    async def receive(self):
        await trio.sleep_until(self._starts_at + self._run_s)

    async def exit_code(self):
        return 0


@pytest.mark.parametrize(
    ("start_s", "run_s", "ok", "ends_at"), [(10, 1, True, 11), (10, 600, False, 12), (600, 1, False, 32)]
)
async def test_timeout_of_an_exec_probe_counts_from_the_start_of_its_process(
    autojump_clock, start_s, run_s, ok, ends_at
):
    call = exec_through(BusyEngine(start_s, run_s), ALLOCATION)
    result = await run_check(ExecCheck(command=("check",)), endpoints=(), main_port=None, timeout_s=2.0, exec_=call)
    assert (result.ok, trio.current_time()) == (ok, ends_at)


class Told:
    """What a driver published, with times since the start."""

    def __init__(self) -> None:
        self.seen: list[tuple[float, AllocationId, HealthTransition]] = []
        self._start = trio.current_time()

    def publish(self, allocation: AllocationId, transition: HealthTransition) -> None:
        self.seen.append((round(trio.current_time() - self._start, 2), allocation, transition))

    def changes(self) -> list[HealthTransition]:
        return [change for _, _, change in self.seen]


def exec_probe(name: str, interval_s: float = 5.0) -> ProbeSpec:
    return ProbeSpec(check=ExecCheck(command=(name,)), interval_s=interval_s)


@asynccontextmanager
async def running_driver(pause_lock=None) -> AsyncIterator[HealthDriver]:
    driver = HealthDriver(TrioClock(), pause_lock)
    async with trio.open_nursery() as nursery:
        await nursery.start(driver.run)
        yield driver
        nursery.cancel_scope.cancel()


class Patient:
    """An instance whose commands succeed from `well_from` to `well_until`."""

    def __init__(self, well_from: float = 0.0, well_until: float = float("inf")) -> None:
        self._from = trio.current_time() + well_from
        self._until = trio.current_time() + well_until
        self.asked = 0

    async def call(self, command: tuple[str, ...]) -> ExecOutcome:
        self.asked += 1
        await trio.sleep(0.01)
        is_well = self._from <= trio.current_time() < self._until
        return ExecOutcome(exit_code=0 if is_well else 1, output=command[0])


async def test_driver_finds_a_replica_ready_soon_after_it_is(autojump_clock: MockClock) -> None:
    told, patient = Told(), Patient(well_from=0.5)
    async with running_driver() as driver:
        driver.start(
            ALLOCATION,
            ProbeSet(readiness=exec_probe("ready")),
            endpoints=tuple,
            main_port=None,
            exec_=patient.call,
            publish=told.publish,
        )
        await trio.sleep(4.0)
    assert told.changes() == [BecameReady()]
    assert 0.5 <= told.seen[0][0] <= 1.0


async def test_driver_reports_lost_readiness_and_failed_liveness(autojump_clock: MockClock) -> None:
    told, patient = Told(), Patient(well_until=12.0)
    async with running_driver() as driver:
        driver.start(
            ALLOCATION,
            ProbeSet(readiness=exec_probe("ready"), liveness=exec_probe("alive", interval_s=10.0)),
            endpoints=tuple,
            main_port=None,
            exec_=patient.call,
            publish=told.publish,
        )
        await trio.sleep(120.0)
        assert driver.watched() == (ALLOCATION,)
        asked = patient.asked
        await trio.sleep(120.0)
        assert patient.asked == asked
    assert told.changes() == [
        BecameReady(),
        BecameUnready(reason="exit code 1: ready"),
        LivenessFailed(reason="exit code 1: alive"),
    ]


async def test_replica_that_is_paused_on_purpose_fails_no_probe(autojump_clock):
    told, pause_lock, is_paused = Told(), PauseLock(), False

    async def call(_):
        await trio.sleep(0.5)  # so that the pause begins during a probe
        return ExecOutcome(exit_code=int(is_paused))

    async with running_driver(pause_lock) as driver:
        probes = ProbeSet(readiness=exec_probe("ready"), liveness=exec_probe("alive"))
        driver.start(ALLOCATION, probes, endpoints=tuple, main_port=None, exec_=call, publish=told.publish)
        await trio.sleep(10.25)
        with pause_lock.closed([ALLOCATION]):
            is_paused = True
            await trio.sleep(120.0)
            is_paused = False
        passed = driver.counts.total()
        await trio.sleep(30.0)
    assert told.changes() == [BecameReady()]
    assert driver.counts.total() > passed
    assert {result for _, result in driver.counts} == {"passed"}


async def test_driver_reports_nothing_after_stop(autojump_clock: MockClock) -> None:
    told, patient = Told(), Patient(well_from=1.0)
    async with running_driver() as driver:
        driver.start(
            ALLOCATION,
            ProbeSet(readiness=exec_probe("ready")),
            endpoints=tuple,
            main_port=None,
            exec_=patient.call,
            publish=told.publish,
        )
        await trio.sleep(0.5)
        driver.stop(ALLOCATION)
        driver.stop(ALLOCATION)
        await trio.sleep(30.0)
    assert told.seen == []
    assert driver.watched() == ()


async def test_driver_resets_when_an_allocation_restarts(autojump_clock: MockClock) -> None:
    told, patient = Told(), Patient()
    async with running_driver() as driver:
        for _ in range(2):
            driver.start(
                ALLOCATION,
                ProbeSet(startup=exec_probe("up")),
                endpoints=tuple,
                main_port=None,
                exec_=patient.call,
                publish=told.publish,
            )
            await trio.sleep(1.0)
    assert told.changes() == [BecameReady(), BecameReady()]


async def test_driver_watches_many_and_one_that_hangs_delays_no_other(autojump_clock: MockClock) -> None:
    told = Told()

    async def hangs(_: tuple[str, ...]) -> ExecOutcome:
        await trio.sleep_forever()
        raise AssertionError

    async def fine(_: tuple[str, ...]) -> ExecOutcome:
        return ExecOutcome(exit_code=0)

    async with running_driver() as driver:
        for number in range(20):
            driver.start(
                AllocationId(f"a{number:011d}"),
                ProbeSet(readiness=exec_probe("ready")),
                endpoints=tuple,
                main_port=None,
                exec_=hangs if number == 0 else fine,
                publish=told.publish,
            )
        await trio.sleep(1.0)
        assert len(told.seen) == 19
