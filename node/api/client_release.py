"""Reject the Orca clients that are too old for this node's responses."""

from typing import Final

from orca.errors import ConflictError
from orca.http import Request
from orca.release import OLDEST_SUPPORTED, is_too_old

_PREFIX: Final = "orca/"
_OPEN_PATHS: Final = frozenset({"/healthz", "/v1/node"})
"""With these, `orca version` still shows which release to install."""


def check_client_release(request: Request) -> None:
    """Raise ConflictError if `request` is from an Orca client that is too old. Other programs always pass."""
    agent = request.header("user-agent") or ""
    if not agent.startswith(_PREFIX) or request.path in _OPEN_PATHS:
        return

    version = agent.removeprefix(_PREFIX)
    if is_too_old(version):
        # An old client prints a conflict as it is. After other errors it would retry, or send a simpler request.
        raise ConflictError(
            f"this client is Orca {version[:40]}, but the node needs {OLDEST_SUPPORTED} or later",
            hint="install the node's release of Orca on this machine; `orca version` shows it",
        )
