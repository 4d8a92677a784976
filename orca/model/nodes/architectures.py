"""CPU architectures, which images name in one way (`arm64`) and the kernel in another (`aarch64`)."""

from collections.abc import Iterable
from typing import Final

_RUNS_ON_MACHINE: Final = {
    "x86_64": ("amd64", "386"),
    "i686": ("386",),
    "aarch64": ("arm64", "arm"),
    "armv6l": ("arm",),
    "armv7l": ("arm",),
    "armv8l": ("arm",),
    "loongarch64": ("loong64",),
    "ppc64le": ("ppc64le",),
    "riscv64": ("riscv64",),
    "s390x": ("s390x",),
}
"""The architectures of images that each kind of machine runs without emulation. Its own comes first."""
_SPELLINGS: Final = {"x86-64": "amd64", "i386": "386", "armhf": "arm", "armel": "arm"}
"""Further names that Docker accepts in a platform."""
ARCHITECTURES: Final = tuple(sorted({runnable[0] for runnable in _RUNS_ON_MACHINE.values()}))


def image_architecture(name: str) -> str:
    """Return the name that images use for an architecture in any spelling."""
    name = name.lower()
    if name in _RUNS_ON_MACHINE:
        return _RUNS_ON_MACHINE[name][0]
    return _SPELLINGS.get(name, name)


def can_run(machine: str, architectures: Iterable[str]) -> bool:
    """Return whether `machine` runs any of `architectures`. The engine of an unknown machine must decide itself."""
    runnable = _RUNS_ON_MACHINE.get(machine)
    return runnable is None or any(architecture in runnable for architecture in architectures)


def linux_architectures(platforms: Iterable[str]) -> tuple[str, ...]:
    """Return the known architectures among `platforms`, such as `linux/arm64/v8`, without other systems' entries."""
    found = set()
    for platform in platforms:
        system, _, rest = platform.partition("/")
        if system == "linux":
            found.add(image_architecture(rest.partition("/")[0]))
    return tuple(sorted(found.intersection(ARCHITECTURES)))
