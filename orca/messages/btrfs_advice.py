"""Tell an operator how to get btrfs on a host. No I/O."""

from typing import Final

_RHEL_FAMILY: Final = frozenset({"rhel", "rocky", "almalinux", "centos"})


def kernel_advice(system: str) -> str:
    """Return how to get a kernel with btrfs. `system` is the ID and version from os-release, as in `rocky 9.4`."""
    name = system.partition(" ")[0]
    if name == "ol":
        return "boot Oracle's UEK kernel"
    if name in _RHEL_FAMILY:
        return "boot one that has it, such as ELRepo's kernel-ml, which needs Secure Boot turned off"
    return "install the modules of the running kernel, or reboot if that was upgraded"


def programs_advice(system: str) -> str:
    """Return how to get btrfs-progs. The repositories of RHEL's family do not have it."""
    if system.partition(" ")[0] in _RHEL_FAMILY:
        return "install btrfs-progs from EPEL, on release 9 or later"
    return "install btrfs-progs"
