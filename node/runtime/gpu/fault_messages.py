"""Classify and describe GPU faults, after NVIDIA's XID catalog. No I/O."""

from typing import Final

from node.runtime.gpu.nvml import GpuFault
from orca.model.events import Severity

_APPLICATION_XIDS: Final = frozenset({11, 13, 25, 31, 32, 43, 45, 68, 69, 80, 109})
"""Those after which NVIDIA's Kubernetes device plugin considers a GPU healthy, or the catalog says to check the app."""
_FATAL_XIDS: Final = frozenset({46, 48, 62, 64, 79, 95, 110, 119, 120, 136, 140, 143, 155, 156, 158})
"""Those that need a GPU reset or a reboot."""
LOST: Final = "the driver has lost the device"
_MEANINGS: Final = {
    13: "a program performed an illegal operation",
    31: "a program accessed an invalid memory address",
    43: "the device stopped a program",
    45: "a program was terminated while using the device",
    48: "uncorrectable memory error",
    61: "its firmware paused",
    62: "its firmware halted",
    63: "a faulty memory page was retired",
    64: "a faulty memory page could not be retired",
    68: "a program caused a video decoder exception",
    74: "its link to another device failed",
    79: "it has fallen off the bus",
    92: "high rate of corrected memory errors",
    94: "a memory error was contained; restart the affected program",
    95: "a memory error was not contained",
    109: "a context switch timed out",
    119: "its system processor is not responding",
}
"""The common entries of NVIDIA's "XID Errors" list."""


def is_fatal(xid: int) -> bool:
    """Return whether a device is unusable after `xid`."""
    return xid in _FATAL_XIDS


def fault_severity(xid: int) -> Severity:
    """Return the severity of the event for `xid`. Only an error raises an alert."""
    return Severity.WARNING if xid in _APPLICATION_XIDS else Severity.ERROR


def xid_text(xid: int) -> str:
    """Describe an XID, as in `XID 79: it has fallen off the bus`."""
    meaning = _MEANINGS.get(xid)
    return f"XID {xid}" + (f": {meaning}" if meaning else "")


def fault_message(node: str, fault: GpuFault) -> str:
    """Describe a fault and its consequence, as in `GPU 1 of n2 reports XID 79: it has fallen off the bus …`."""
    device = "a GPU" if fault.index is None else f"GPU {fault.index}"
    text = f"{device} of {node} reports {xid_text(fault.xid)}"
    if fault.xid in _APPLICATION_XIDS:
        return f"{text}; this is an application error, and the GPU remains usable"
    if is_fatal(fault.xid) and fault.index is not None:
        return f"{text}; it is unschedulable until you reboot the host, or reset the GPU and restart Orca"
    return text


def lost_message(node: str, index: int) -> str:
    """Describe a device for which NVML returns GPU_IS_LOST."""
    return f"GPU {index} of {node} is unschedulable: {LOST}; reboot the host"
