"""The limits that Docker cannot enforce on a kernel without their cgroup controller. No I/O."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from orca.model.ids import display_name
from orca.model.nodes.facts import NodeFacts
from orca.model.spec.service import ContainerImage, ServiceSpec
from orca.specs.container_options import given_options


class Capability(NamedTuple):
    """The `settings` that need it, and the kernel `parameter` that turns it on."""

    settings: tuple[str, ...]
    parameter: str = ""


CAPABILITIES: Final = {
    "MemoryLimit": Capability(("memory", "mem_reservation", "mem_swappiness"), "cgroup_enable=memory"),
    "SwapLimit": Capability(("memswap_limit",), "cgroup_enable=memory swapaccount=1"),
    "CpuCfsQuota": Capability(("cpu", "cpu_quota", "cpu_period")),
    "CPUShares": Capability(("cpu_shares",)),
    "CPUSet": Capability(("cpuset",), "cgroup_enable=cpuset"),
    "PidsLimit": Capability(("pids",)),
}
"""By their names in Docker's "SystemInfo"."""


def missing_capabilities(system: Mapping[str, object]) -> tuple[str, ...]:
    """Return the capabilities that a "SystemInfo" response denies."""
    return tuple(name for name in CAPABILITIES if system.get(name) is False)


def unenforced_settings(missing: Collection[str]) -> list[str]:
    """Return the settings that need one of the `missing` capabilities."""
    return [setting for name, needed in CAPABILITIES.items() if name in missing for setting in needed.settings]


def limit_warnings(specs: Sequence[ServiceSpec], nodes: Collection[NodeFacts]) -> Iterator[str]:
    """Warn about each limit in `specs` that the engine of some node cannot enforce."""
    names_by_setting: dict[str, list[str]] = {}
    for node in nodes:
        for runtime in node.runtimes:
            for setting in unenforced_settings(runtime.missing_capabilities):
                names_by_setting.setdefault(setting, []).append(node.name)

    for spec in specs:
        if not isinstance(spec.source, ContainerImage):
            continue
        resources = spec.resources
        given = {"memory": resources.memory_bytes, "cpu": resources.cpu_milli, "pids": resources.pids_max}
        given.update((option.key, value) for option, value in given_options(spec.source))
        for setting, names in names_by_setting.items():
            if given.get(setting) is not None:
                yield (
                    f"the `{setting}` limit of {display_name(spec.id)} is not enforced on {', '.join(sorted(names))}, "
                    "where Docker lacks its cgroup controller; `orca doctor` has the fix"
                )
