"""Messages for GPU faults. No I/O."""

from typing import Final

from node.runtime.gpu.nvml import GpuFault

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
    74: "its link to another device failed",
    79: "it has fallen off the bus; reset the device or reboot the host",
    92: "high rate of corrected memory errors",
    94: "a memory error was contained; restart the affected program",
    95: "a memory error was not contained; reset the device",
    119: "its system processor is not responding; reset the device",
}
"""The common entries of NVIDIA's "XID Errors" list."""


def fault_message(node: str, fault: GpuFault) -> str:
    """Describe a fault, as in `GPU 1 of n2 reports XID 79: it has fallen off the bus …`."""
    device = "a GPU" if fault.index is None else f"GPU {fault.index}"
    meaning = _MEANINGS.get(fault.xid)
    return f"{device} of {node} reports XID {fault.xid}" + (f": {meaning}" if meaning else "")
