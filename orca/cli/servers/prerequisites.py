"""What a host lacks, and the system packages that provide it. No I/O."""

from typing import Final, NamedTuple

from orca.errors import InvalidRequestError
from orca.messages.btrfs_advice import kernel_advice, programs_advice
from orca.messages.buildx_install import DEBIAN_12_COMMAND

_DOCKER_PACKAGES: Final = {
    "debian 12": ("docker.io", "apparmor", "ca-certificates"),
    "debian 13": ("docker.io", "docker-cli", "docker-buildx", "apparmor", "ca-certificates"),
    "ubuntu 24.04": ("docker.io", "docker-buildx", "apparmor", "ca-certificates"),
    "ubuntu 26.04": ("docker.io", "docker-buildx", "apparmor", "ca-certificates"),
}
"""Its keys are the supported systems."""
_PACKAGES: Final = {
    "certificates": ("ca-certificates",),
    "btrfs": ("btrfs-progs",),
    "git": ("git",),
    "ip": ("iproute2",),
    "iptables": ("iptables",),
    "restic": ("restic",),
    "rsync": ("rsync",),
    "wg": ("wireguard-tools",),
    "wireguard": ("wireguard-go",),
}
_DESCRIPTIONS: Final = {
    "docker": "Docker",
    "ip": "iproute2",
    "wg": "wireguard-tools",
    "wireguard": "the WireGuard kernel module or wireguard-go",
}
_OPTIONAL: Final = ("btrfs", "restic", "certificates")
"""A system on which Orca installs nothing may lack these.

Only failover and a backup repository need the first two. Other systems keep their certificates in other places.
"""
_FOR_WITNESS: Final = ("systemd", "certificates", "restic")
"""With restic, a witness can still list the backups when no server is up."""


class Survey(NamedTuple):
    """The output of `survey.sh`.

    `instance` differs between any two running hosts, and `boot` between two boots of one. `missing` lists
    prerequisites, and `unfinished` the packages of an interrupted installation, both separated by spaces. `buildx` is
    empty without that Docker plugin. `kernel_lacks` is `btrfs` or empty.

    `platform` is empty if Orca has no build for the host, and `platform_problem` then says why. `releases` lists the
    installed ones. `has_node` is not empty if the host has a node's unit or data, nor is `has_model` if it has a
    language model or its engine.
    """

    system: str = ""
    hostname: str = ""
    machine_id: str = ""
    instance: str = ""
    boot: str = ""
    platform: str = ""
    platform_problem: str = ""
    python: str = ""
    releases: str = ""
    has_node: str = ""
    has_model: str = ""
    buildx: str = ""
    missing: str = ""
    unfinished: str = ""
    kernel_lacks: str = ""

    @property
    def identity(self) -> str:
        """Identifies the host across reboots."""
        return f"{self.machine_id} {self.hostname}"


def parse_survey(text: str) -> Survey:
    """Parse the output of `survey.sh`, ignoring any other lines."""
    pairs = (line.partition("=") for line in text.splitlines())
    return Survey(**{key: value.strip() for key, _, value in pairs if key in Survey._fields})


def check_platform(host: str, survey: Survey) -> None:
    """Raise InvalidRequestError unless a node can run on the host."""
    if not survey.platform.startswith("linux-"):
        raise InvalidRequestError(
            f"{host}: {survey.platform_problem or 'a node runs only on Linux'}",
            hint="nothing was changed there; use a host with a 64-bit Debian or Ubuntu",
        )


def packages_to_install(host: str, survey: Survey, *, needs_docker: bool, is_witness: bool = False) -> tuple[str, ...]:
    """Return the packages that the host lacks. Raises InvalidRequestError if Orca cannot install them."""
    missing = [one for one in survey.missing.split() if needs_docker or one != "docker"]
    if is_witness:
        missing = [name for name in missing if name in _FOR_WITNESS]
    if "systemd" in missing:
        raise InvalidRequestError(
            f"{host} does not run systemd", hint="install Orca there by hand, and run it from your init system"
        )
    if survey.system not in _DOCKER_PACKAGES:
        missing = [one for one in missing if one not in _OPTIONAL]
    if missing and survey.system not in _DOCKER_PACKAGES:
        lacking = "; ".join(_DESCRIPTIONS.get(name, name) for name in missing)
        hint = (
            "install these and try again; Orca installs packages only on Debian 12 and 13, and on Ubuntu 24.04 "
            "and 26.04"
        )
        raise InvalidRequestError(f"{host} runs {survey.system} and lacks: {lacking}", hint=hint)
    packages = survey.unfinished.split()
    for one in missing:
        packages += _DOCKER_PACKAGES[survey.system] if one == "docker" else _PACKAGES[one]
    return tuple(dict.fromkeys(packages))


def btrfs_warning(host: str, survey: Survey) -> str:
    """Return a warning if the host lacks a part of btrfs that Orca cannot install; otherwise empty."""
    remedies = {}
    if survey.kernel_lacks == "btrfs":
        remedies["a kernel with btrfs"] = kernel_advice(survey.system)
    if "btrfs" in survey.missing.split() and survey.system not in _DOCKER_PACKAGES:
        remedies["btrfs-progs"] = programs_advice(survey.system)
    if not remedies:
        return ""
    return (
        f"warning: {host} runs {survey.system} and lacks {' and '.join(remedies)}, so that node cannot store the "
        f"volumes of a project with failover or history; {'; then '.join(remedies.values())}"
    )


def buildkit_hint(survey: Survey) -> str:
    """Return how to get BuildKit on a host whose system has no package for it; empty for any other host."""
    if survey.buildx or survey.system != "debian 12":
        return ""
    return (
        "Debian 12 has no buildx package, so builds use Docker's classic builder. For BuildKit, run there as root: "
        f"{DEBIAN_12_COMMAND}"
    )
