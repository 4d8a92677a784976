"""An NVML session that converts the library's results to readings."""

import ctypes
from collections.abc import Callable
from typing import Any, Final, Protocol

import msgspec

from orca.model.spec.gpu import GpuFacts
from orca.model.units import Bytes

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
    """An initialized NVML. Any call may block indefinitely. Raises NVMLError if there is no driver.

    `ids` has the UUID of each device that could be opened, by index. `lost` has the indexes of those that NVML has
    reported as lost.
    """

    def __init__(self, nvml: Nvml) -> None:
        self._nvml = nvml
        nvml.nvmlInit()
        self.ids: dict[int, str] = {}
        self.lost: set[int] = set()
        self._handles: dict[int, Any] = {}
        for index in range(min(nvml.nvmlDeviceGetCount(), GPUS_MAX)):
            self._open(index)
        self._faults = self._watch_faults()

    def _open(self, index: int) -> None:
        """Add a device, unless it is inaccessible: one broken device must not hide the others."""
        handle = self._known(lambda: self._nvml.nvmlDeviceGetHandleByIndex(index), index)
        uuid = None if handle is None else self._known(lambda: self._nvml.nvmlDeviceGetUUID(handle), index)
        if uuid is not None:
            self._handles[index], self.ids[index] = handle, str(uuid)

    def _watch_faults(self) -> Any:
        """Register for XID events and return the event set, or None if no device supports them."""
        nvml, found = self._nvml, None
        for handle in self._handles.values():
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
        return tuple(self._read(at, handle) for at, handle in self._handles.items())

    def _read(self, index: int, handle: Any) -> GpuReading:
        nvml = self._nvml

        def known[T](ask: Callable[[], T]) -> T | None:
            return self._known(ask, index)

        memory = known(lambda: nvml.nvmlDeviceGetMemoryInfo(handle))
        rates = known(lambda: nvml.nvmlDeviceGetUtilizationRates(handle))
        celsius = known(lambda: nvml.nvmlDeviceGetTemperature(handle, nvml.NVML_TEMPERATURE_GPU))
        limit = known(lambda: nvml.nvmlDeviceGetTemperatureThreshold(handle, nvml.NVML_TEMPERATURE_THRESHOLD_SLOWDOWN))
        milliwatts = known(lambda: nvml.nvmlDeviceGetPowerUsage(handle))
        errors = known(
            lambda: nvml.nvmlDeviceGetTotalEccErrors(
                handle, nvml.NVML_MEMORY_ERROR_TYPE_UNCORRECTED, nvml.NVML_VOLATILE_ECC
            )
        )
        model = known(lambda: nvml.nvmlDeviceGetName(handle))
        mig_mode = known(lambda: nvml.nvmlDeviceGetMigMode(handle)[0])  # the other value is the pending mode
        return GpuReading(
            index=index,
            facts=GpuFacts(
                id=self.ids[index],
                model=str(model or "")[:80],
                memory_bytes=Bytes(0 if memory is None else memory.total),
                is_partitioned=mig_mode == nvml.NVML_DEVICE_MIG_ENABLE,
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
            # Compare handles, because a device that has fallen off the bus no longer returns its UUID.
            device = _address(event.device)
            index = next((at for at, handle in self._handles.items() if _address(handle) == device), None)
            found.append(GpuFault(index=index, xid=int(event.eventData)))
        return tuple(found)

    def _known[T](self, ask: Callable[[], T], index: int | None = None) -> T | None:
        try:
            return ask()
        except self._nvml.NVMLError as error:
            if index is not None and getattr(error, "value", None) == self._nvml.NVML_ERROR_GPU_IS_LOST:
                self.lost.add(index)
            return None  # unsupported, not permitted or device lost


def _address(handle: Any) -> object:
    """Return a comparable value for a handle. `pynvml` returns ctypes pointers, which compare by identity."""
    return ctypes.cast(handle, ctypes.c_void_p).value if hasattr(type(handle), "contents") else handle
