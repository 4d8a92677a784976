"""An NVML session that converts the library's results to readings."""

from collections.abc import Callable
from typing import Any, Final, Protocol, TypeVar

import msgspec

from orca.model.gpu import GpuFacts
from orca.model.units import Bytes

T = TypeVar("T")

GPUS_MAX: Final = 64
FAULTS_MAX: Final = 16
"""Faults read per poll; a failing device repeats the same fault."""


class GpuReading(msgspec.Struct, frozen=True, kw_only=True):
    """A sample of one device; None means that the device does not report the value.

    `share`: utilization over the last second. `heat_share`: temperature as a fraction of the slowdown threshold.
    `uncorrected`: uncorrectable ECC errors since the driver was loaded.
    """

    index: int
    facts: GpuFacts
    share: float | None = None
    used_bytes: int | None = None
    celsius: float | None = None
    heat_share: float | None = None
    watts: float | None = None
    uncorrected: int | None = None


class GpuFault(msgspec.Struct, frozen=True, kw_only=True):
    """A fault `xid` on the device `index`, which is None if unknown."""

    index: int | None
    xid: int


class Nvml(Protocol):
    """The `pynvml` module or a substitute for it."""

    NVMLError: type[Exception]

    def __getattr__(self, name: str) -> Any:
        """Return an NVML function or constant."""
        ...


class GpuSession:
    """An initialized NVML. Any call may block indefinitely. Raises NVMLError if there is no driver."""

    def __init__(self, nvml: Nvml) -> None:
        self._nvml = nvml
        nvml.nvmlInit()
        self._handles = [nvml.nvmlDeviceGetHandleByIndex(at) for at in range(min(nvml.nvmlDeviceGetCount(), GPUS_MAX))]
        self._ids = [str(nvml.nvmlDeviceGetUUID(one)) for one in self._handles]
        self._faults = self._watch_faults()

    def _watch_faults(self) -> Any:
        """Register for XID events and return the event set, or None if no device supports them."""
        nvml, found = self._nvml, None
        for handle in self._handles:
            events = self._known(nvml.nvmlEventSetCreate) if found is None else found
            if events is None:
                return None
            kind = nvml.nvmlEventTypeXidCriticalError
            try:
                nvml.nvmlDeviceRegisterEvents(handle, kind, events)
            except nvml.NVMLError:
                continue
            found = events
        return found

    def read(self) -> tuple[GpuReading, ...]:
        """Sample all devices."""
        return tuple(self._read(at, handle) for at, handle in enumerate(self._handles))

    def _read(self, index: int, handle: Any) -> GpuReading:
        nvml = self._nvml
        memory = self._known(lambda: nvml.nvmlDeviceGetMemoryInfo(handle))
        rates = self._known(lambda: nvml.nvmlDeviceGetUtilizationRates(handle))
        celsius = self._known(lambda: nvml.nvmlDeviceGetTemperature(handle, nvml.NVML_TEMPERATURE_GPU))
        limit = self._known(
            lambda: nvml.nvmlDeviceGetTemperatureThreshold(handle, nvml.NVML_TEMPERATURE_THRESHOLD_SLOWDOWN)
        )
        milliwatts = self._known(lambda: nvml.nvmlDeviceGetPowerUsage(handle))
        errors = self._known(
            lambda: nvml.nvmlDeviceGetTotalEccErrors(
                handle, nvml.NVML_MEMORY_ERROR_TYPE_UNCORRECTED, nvml.NVML_VOLATILE_ECC
            )
        )
        model = self._known(lambda: nvml.nvmlDeviceGetName(handle))
        return GpuReading(
            index=index,
            facts=GpuFacts(
                id=self._ids[index],
                model=str(model or "")[:80],
                memory_bytes=Bytes(0 if memory is None else memory.total),
            ),
            share=None if rates is None else rates.gpu / 100,
            used_bytes=None if memory is None else memory.used,
            celsius=None if celsius is None else float(celsius),
            heat_share=celsius / limit if celsius is not None and limit else None,
            watts=None if milliwatts is None else milliwatts / 1000,
            uncorrected=errors,
        )

    def faults(self) -> tuple[GpuFault, ...]:
        """Return the faults reported since the last call, without waiting."""
        found: list[GpuFault] = []
        while self._faults is not None and len(found) < FAULTS_MAX:
            event = self._known(lambda: self._nvml.nvmlEventSetWait_v2(self._faults, 0))
            if event is None:
                break
            device = self._known(lambda device=event.device: self._nvml.nvmlDeviceGetUUID(device))  # type: ignore[misc]
            index = self._ids.index(str(device)) if str(device) in self._ids else None
            found.append(GpuFault(index=index, xid=int(event.eventData)))
        return tuple(found)

    def _known(self, ask: Callable[[], T]) -> T | None:
        try:
            return ask()
        except self._nvml.NVMLError:
            return None  # unsupported, not permitted or device lost
