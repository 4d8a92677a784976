"""Find out whether Docker can run a replica, and which settings it drops."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import trio

from node.core.host.engine_limits import CAPABILITIES, missing_capabilities, unenforced_settings
from node.runtime.docker import DockerRuntime
from orca.errors import RuntimeUnavailableError
from orca.model.events import Severity
from orca.model.monitoring.doctor import Finding

TRIAL_S: Final = 4.0
"""Leaves time for the rest of the node's report."""
_SNAP_FIX: Final = (
    "Docker's snap is confined, and cannot read {directory}. Replace it with the system's package or Docker's own. "
    "First copy the volumes out of /var/snap/docker, because removing the snap deletes them"
)
_OTHER_FIX: Final = (
    "see `journalctl -u docker`. The engine must run on this host, and AppArmor, SELinux or `userns-remap` must not "
    "keep it from reading {directory}"
)


async def engine_findings(name: str, docker: DockerRuntime, directory: Path) -> list[Finding]:
    """Return the problems of the engine on node `name`. One that is unavailable has a finding of its own."""
    if not docker.state().is_available:
        return []
    system = await docker.system_info()
    found = list(limit_findings(name, system))

    try:
        with trio.fail_after(TRIAL_S):
            problem = await docker.trial_container.find_problem(directory)
    except (RuntimeUnavailableError, trio.TooSlowError) as error:
        message = f"has not tested a container: {str(error) or f'it takes more than {TRIAL_S:g} s'}"
        return [*found, Finding(severity=Severity.INFO, subject=name, message=message, mend="run `orca doctor` again")]

    if problem:
        is_snap = str(system.get("DockerRootDir")).startswith("/var/snap/")
        message = f"has a Docker that cannot start a container with a shipped file and a volume: {problem}"
        mend = f"on {name}: " + (_SNAP_FIX if is_snap else _OTHER_FIX).format(directory=directory)
        found.append(Finding(severity=Severity.ERROR, subject=name, message=message, mend=mend, cause="engine"))
    return found


def limit_findings(name: str, system: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield what a "SystemInfo" response says that Docker cannot enforce, and its own warnings."""
    if missing := missing_capabilities(system):
        settings = ", ".join(f"`{setting}`" for setting in unenforced_settings(missing))
        message = f"does not enforce the limits {settings}: Docker lacks their cgroup controllers"
        fix = "boot a kernel that has them, such as the distribution's own; in a container, ask its provider"
        parameters = dict.fromkeys(word for lacking in missing for word in CAPABILITIES[lacking].parameter.split())
        if parameters:
            fix = (
                f"append `{' '.join(parameters)}` to the kernel's command line (on a Raspberry Pi, the one line of "
                f"/boot/firmware/cmdline.txt) and reboot. If that is not enough, {fix}"
            )
        yield Finding(severity=Severity.WARNING, subject=name, message=message, mend=f"on {name}: {fix}")

    if warnings := system.get("Warnings"):
        texts = "; ".join(" ".join(warning.removeprefix("WARNING:").split()) for warning in warnings)
        yield Finding(severity=Severity.INFO, subject=name, message=f"has warnings from Docker: {texts}")
