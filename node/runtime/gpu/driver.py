"""Poll the host's GPUs from a worker thread."""

from collections.abc import Callable, Iterable, Mapping
from importlib import import_module
from pathlib import Path
from typing import Final

import structlog
import trio

from node.runtime.gpu.fault_messages import LOST, fault_message, fault_severity, is_fatal, lost_message, xid_text
from node.runtime.gpu.nvml import GpuFault, GpuReading, GpuSession, Nvml
from orca.model.events import EventKind, Severity
from orca.model.spec.gpu import GpuFacts

READ_S: Final = 5.0
RETRY_S: Final = 60.0
CALL_TIMEOUT_S: Final = 10.0
"""A call that takes longer is considered hung, and its thread is abandoned."""
DRIVER: Final = (Path("/proc/driver/nvidia/version"), Path("/dev/dxg"))
"""One of these paths exists if the NVIDIA driver is installed, on Linux or WSL."""
_log = structlog.get_logger("orca.gpu")


def find_nvml(places: Iterable[Path] = DRIVER) -> Nvml | None:
    """Import and return `pynvml`, or return None without importing it if there is no driver."""
    if not any(place.exists() for place in places):
        return None
    try:
        found: Nvml = import_module("pynvml")
    except ImportError:
        _log.warning("GPUs found but pynvml is missing; install nvidia-ml-py in Orca's environment")
        return None
    return found


class GpuWatch:
    """Keeps the latest `readings`, reporting usable devices to `found` and faults to `record`.

    `failed` receives the unusable devices, as reasons by UUID. A device stays failed until the daemon restarts, which
    both a reboot and a GPU reset require.

    Polls every `every_s` seconds, and retries `again_s` seconds after a driver error.
    """

    def __init__(
        self,
        name: str,
        find: Callable[[], Nvml | None],
        found: Callable[[tuple[GpuFacts, ...]], None],
        record: Callable[[EventKind, str, Severity], None],
        *,
        failed: Callable[[dict[str, str]], None] = lambda _: None,
        every_s: float = READ_S,
        again_s: float = RETRY_S,
    ) -> None:
        self._every_s = every_s
        self._again_s = again_s
        self._name = name
        self._find = find
        self._found = found
        self._record = record
        self._publish_failed = failed
        self._failed: dict[str, str] = {}
        self._reported: set[int] = set()
        self.readings: tuple[GpuReading, ...] = ()

    async def run(self) -> None:
        """Poll until cancelled; return immediately if the node has no GPUs."""
        nvml = self._find()
        while nvml is not None:
            try:
                await self._follow(nvml)
            except (nvml.NVMLError, AttributeError, OSError, ValueError) as error:
                _log.warning("failed to query GPUs", reason=str(error))
            except trio.TooSlowError:
                _log.warning("GPU driver is not responding")
            self.readings = ()
            self._found(())
            await trio.sleep(self._again_s)

    async def _follow(self, nvml: Nvml) -> None:
        session = await _in_thread(lambda: GpuSession(nvml))
        while True:
            # Faults come first, because reading a failed device may hang.
            for fault in await _in_thread(session.faults):
                self._report_fault(session, fault)
            self.readings = await _in_thread(session.read)
            for index in sorted(session.lost - self._reported):
                self._record(EventKind.GPU_FAULT, lost_message(self._name, index), Severity.ERROR)
                self._fail(session, index, LOST)
            self._publish_usable()
            await trio.sleep(self._every_s)

    def _report_fault(self, session: GpuSession, fault: GpuFault) -> None:
        self._record(EventKind.GPU_FAULT, fault_message(self._name, fault), fault_severity(fault.xid))
        if fault.index is not None and is_fatal(fault.xid):
            self._fail(session, fault.index, xid_text(fault.xid))

    def _fail(self, session: GpuSession, index: int, reason: str) -> None:
        self._reported.add(index)
        if (uuid := session.ids.get(index)) and uuid not in self._failed:
            self._failed[uuid] = reason
            self._publish_usable()
            self._publish_failed(dict(self._failed))

    def _publish_usable(self) -> None:
        self._found(tuple(one.facts for one in self.readings if one.facts.id not in self._failed))

    def metrics(self) -> Mapping[str, float]:
        """Return metrics over all devices: mean utilization, highest memory use and temperature, and total power."""
        found: dict[str, float] = {}
        for figure, join, values in (
            ("gpu_busy_share", _mean, [one.share for one in self.readings]),
            ("gpu_memory_share", max, [_fullness(one) for one in self.readings]),
            ("gpu_heat_share", max, [one.heat_share for one in self.readings]),
            ("gpu_celsius", max, [one.celsius for one in self.readings]),
            ("gpu_watts", sum, [one.watts for one in self.readings]),
        ):
            known = [value for value in values if value is not None]
            if known:
                found[figure] = join(known)
        return found


async def _in_thread[T](ask: Callable[[], T]) -> T:
    with trio.fail_after(CALL_TIMEOUT_S):
        return await trio.to_thread.run_sync(ask, abandon_on_cancel=True)


def _mean(values: list[float]) -> float:
    return sum(values) / len(values)


def _fullness(one: GpuReading) -> float | None:
    return None if one.used_bytes is None or not one.facts.memory_bytes else one.used_bytes / one.facts.memory_bytes
