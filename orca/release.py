"""Declare this release, and reject the nodes that are too old to work with it."""

import re
from typing import Final

from orca.errors import ConflictError
from orca.version import VERSION

USER_AGENT: Final = ("user-agent", f"orca/{VERSION}")
"""The header with which a client declares its version."""
OLDEST_SUPPORTED: Final = "0.7.0"
"""The oldest release whose clients and running nodes work with this one."""
_UPGRADE_STEPS: Final = (
    f"upgrade the cluster with Orca {OLDEST_SUPPORTED} first; or run `systemctl stop orca` on all its hosts at once, "
    "and then `orca upgrade`: containers keep running, but the ingress is down meanwhile"
)


def version_numbers(version: str) -> list[int]:
    """Return a version in a form that can be compared; empty for text that is not one."""
    found = re.match(r"(\d{1,6})\.(\d{1,6})\.(\d{1,6})", version)
    return [] if found is None else [int(number) for number in found.groups()]


def is_too_old(version: str) -> bool:
    """Return whether `version` is before `OLDEST_SUPPORTED`. Text that is not a version is not."""
    numbers = version_numbers(version)
    return bool(numbers) and numbers < version_numbers(OLDEST_SUPPORTED)


def check_node_release(node: str, version: str) -> None:
    """Raise ConflictError, with the steps to take, if the running `node` is too old for this client."""
    if is_too_old(version):
        raise ConflictError(
            f"{node} runs Orca {version}, but Orca {VERSION} needs nodes of {OLDEST_SUPPORTED} or later",
            hint=_UPGRADE_STEPS,
        )
