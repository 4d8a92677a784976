"""GPU metrics, facts and events from NVML responses."""

import ctypes
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import msgspec
import pynvml
import pytest
import trio

from node.monitoring.prometheus.exposition import _gpus
from node.runtime.docker.container.create_request import create_body
from node.runtime.gpu.driver import GpuWatch, find_nvml
from node.runtime.gpu.fault_messages import fault_message
from node.runtime.gpu.nvml import GpuFault, GpuSession, _address
from node.runtime.interface import Workload
from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId, ClusterId, NodeId, ServiceId, SpecRevision
from orca.model.spec.gpu import GpuFacts, GpuRequest
from tests.support.consensus.desired_state import make_spec
from tests.unit.node.runtime.gpu.replay import Replay

SESSION = "a100_and_t4"


def test_unreported_device_values_are_unknown_and_the_rest_are_kept() -> None:
    big, small = GpuSession(Replay(SESSION)).read()
    assert (big.facts.model, big.facts.memory_bytes) == ("NVIDIA A100-SXM4-80GB", 80 * 2**30)
    assert (big.share, big.celsius, big.watts, big.uncorrected) == (0.8, 69.0, 310.5, 0)
    assert big.heat_share == pytest.approx(0.75)
    assert (small.share, small.watts, small.uncorrected, small.heat_share) == (None, None, None, None)
    assert small.used_bytes == 4 * 2**30


@pytest.mark.parametrize(
    ("current", "pending", "is_offered"), [(0, 0, True), (0, 1, True), (1, 1, False), (1, 0, False)]
)
def test_gpu_in_mig_mode_is_not_offered_as_a_whole_one(current, pending, is_offered):
    nvml = Replay(SESSION)
    nvml.answer("nvmlDeviceGetMigMode", ["a"], [current, pending])
    big, without_mig = GpuSession(nvml).read()
    assert (GpuRequest().fits(big.facts), GpuRequest().fits(without_mig.facts)) == (is_offered, True)


def test_faults_are_reported_once_with_their_device() -> None:
    session = GpuSession(Replay(SESSION))
    assert session.faults() == ()
    assert session.faults() == (GpuFault(index=0, xid=79),)
    assert session.faults() == ()
    assert fault_message("n1", GpuFault(index=0, xid=79)).startswith("GPU 0 of n1 reports XID 79: it has fallen off")
    assert fault_message("n1", GpuFault(index=None, xid=7)) == "a GPU of n1 reports XID 7"


class Watched:
    """What a node publishes and records in the first `polls` polls of a session."""

    def __init__(self) -> None:
        self.models: list[str] = []
        self.failed: dict[str, str] = {}
        self.events: list[tuple[Severity, str]] = []
        self.metrics: list[Mapping[str, float]] = []

    async def run(self, nvml: Replay, polls: int = 3) -> Watched:
        def found(facts: tuple[GpuFacts, ...]) -> None:
            self.models = [one.model for one in facts]
            if watch.readings and not any(watch.readings is one for one in seen):
                seen.append(watch.readings)
                self.metrics.append(watch.metrics())
            if len(seen) == polls:
                scope.cancel()

        def record(kind: EventKind, text: str, severity: Severity) -> None:
            assert kind is EventKind.GPU_FAULT
            self.events.append((severity, text))

        seen: list[object] = []
        watch = GpuWatch("n1", lambda: nvml, found, record, failed=self.failed.update, every_s=0)
        with trio.fail_after(10), trio.CancelScope() as scope:
            await watch.run()
        return self


async def test_node_reports_metrics_and_withdraws_devices_that_are_lost() -> None:
    node = await Watched().run(Replay(SESSION))
    assert node.metrics[0]["gpu_memory_share"] == pytest.approx(0.75), "of the fullest"
    then = {"gpu_busy_share": 1.0, "gpu_memory_share": 79 / 80, "gpu_heat_share": 1, "gpu_celsius": 92}
    assert node.metrics[1] == pytest.approx({**then, "gpu_watts": 400.25})
    assert node.models == []
    assert list(node.failed.values()) == ["XID 79: it has fallen off the bus", "the driver has lost the device"]
    assert [(severity, text[:11]) for severity, text in node.events] == [
        (Severity.ERROR, "GPU 0 of n1"),
        (Severity.ERROR, "GPU 1 of n1"),
    ]


@pytest.mark.parametrize(
    ("xid", "severity", "is_usable"),
    [
        *((xid, Severity.WARNING, True) for xid in (13, 31, 43, 45, 68, 109)),
        *((xid, Severity.ERROR, True) for xid in (63, 94, 999)),
        *((xid, Severity.ERROR, False) for xid in (48, 79, 95, 119)),
    ],
)
async def test_only_a_fault_of_the_device_makes_it_unschedulable(xid: int, severity: Severity, is_usable: bool) -> None:
    nvml = Replay(SESSION)
    nvml.answer("nvmlEventSetWait_v2", ["events", 0], {"device": "a", "eventData": xid}, {"error": "TIMEOUT"})
    nvml.answer("nvmlDeviceGetUUID", ["a"], "GPU-a", {"error": "GPU_IS_LOST"})
    node = await Watched().run(nvml, polls=1)
    ((recorded, text),) = node.events
    assert (recorded, "application error" in text) == (severity, severity is Severity.WARNING)
    assert ("NVIDIA A100-SXM4-80GB" in node.models, "GPU-a" not in node.failed) == (is_usable, is_usable)
    assert "NVIDIA T4" in node.models


async def test_device_that_is_lost_at_startup_does_not_hide_the_others() -> None:
    nvml = Replay(SESSION)
    nvml.answer("nvmlDeviceGetHandleByIndex", [0], {"error": "GPU_IS_LOST"})
    node = await Watched().run(nvml, polls=1)
    assert node.models == ["NVIDIA T4"]
    assert [text.partition(":")[0] for _, text in node.events] == ["GPU 0 of n1 is unschedulable"]


def test_handles_of_pynvml_are_compared_by_address() -> None:
    first, same, other = (ctypes.cast(address, pynvml.c_nvmlDevice_t) for address in (8, 8, 16))
    assert _address(first) == _address(same) != _address(other)


async def test_failed_driver_is_retried_later() -> None:
    again = trio.Event()
    tries = []

    class Broken(Replay):
        def nvmlInit(self) -> None:  # noqa: N802 - NVML's name
            tries.append(1)
            if len(tries) == 2:
                trio.from_thread.run_sync(again.set)
            raise self.NVMLError(9)

    watch = GpuWatch("n1", lambda: Broken(SESSION), lambda _: None, lambda *_: None, again_s=0.01)
    with trio.fail_after(10):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch.run)
            await again.wait()
            nursery.cancel_scope.cancel()
    assert watch.readings == ()


async def test_node_without_the_driver_has_no_gpus_and_its_watch_ends(tmp_path: Path) -> None:
    assert find_nvml([tmp_path / "no-driver"]) is None
    assert find_nvml([tmp_path]) is not None
    await GpuWatch("n1", lambda: None, lambda _: None, lambda *_: None).run()


def test_nothing_is_imported_without_a_driver() -> None:
    program = (
        "import sys, pathlib; from node.runtime.gpu.driver import find_nvml; find_nvml([pathlib.Path('/no')]);"
        "sys.exit('pynvml' in sys.modules)"
    )
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0


def test_container_gets_the_devices_that_were_chosen_for_it_and_no_other() -> None:
    workload = Workload(
        allocation=AllocationId("a"),
        service=ServiceId("default/web"),
        revision=SpecRevision(1),
        template="t",
        slot=0,
        cluster=ClusterId("c"),
        node=NodeId("n"),
        spec=make_spec("web"),
        gpus=("GPU-1", "GPU-2"),
    )
    body = create_body(workload, (), has_init=True)
    requests = [{"Driver": "nvidia", "DeviceIDs": ["GPU-1", "GPU-2"], "Capabilities": [["gpu"]]}]
    assert body["HostConfig"]["DeviceRequests"] == requests
    assert "NVIDIA_VISIBLE_DEVICES=GPU-1,GPU-2" in body["Env"]
    without = create_body(msgspec.structs.replace(workload, gpus=()), (), has_init=True)
    assert "DeviceRequests" not in without["HostConfig"]


def test_prometheus_exports_each_device_and_handles_none() -> None:
    readings = GpuSession(Replay(SESSION)).read()
    found = {one.name: one for one in _gpus(readings)}
    assert found["orca_gpus"].samples[0].value == 2
    assert [one.labels["gpu"] for one in found["orca_gpu_temperature_celsius"].samples] == ["0", "1"]
    assert [one.labels["gpu"] for one in found["orca_gpu_power_watts"].samples] == ["0"], "the other does not tell"
    assert [one.samples[0].value for one in _gpus(())] == [0]
