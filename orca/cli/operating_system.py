"""The systems that Orca runs on: a node needs Linux, and the client any Unix."""

import os
import sys

_NODE_COMMANDS = ("up", "join", "system", "demo")


def exit_unless_unix() -> None:
    """Exit with one line on Windows. Call this before importing a module that needs Unix."""
    if not hasattr(os, "fork"):
        sys.exit("error: Orca does not run on native Windows; install it in WSL, which `wsl --install` sets up")


def check_command_runs_here(command: str) -> None:
    """Raise InvalidRequestError if `command` runs a node, and this machine cannot."""
    system = sys.platform
    if system == "linux" or command not in _NODE_COMMANDS:
        return
    from orca.errors import InvalidRequestError

    raise InvalidRequestError(
        f"`orca {command}` needs Linux, because it runs a node on this machine",
        hint="set up Linux servers or virtual machines from here with `orca init USER@HOST`",
    )


def name_process() -> None:
    """Be `orca` to the kernel however Python was started. By that name, a node tells `orca forward` from a proxy."""
    try:
        with open("/proc/self/comm", "wb", buffering=0) as name:  # noqa: PTH123 - importing pathlib slows every command
            name.write(b"orca")
    except OSError:  # not Linux, so there is no local node
        pass
