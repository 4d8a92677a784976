"""Run the operator's program that routes a floating IP to this host."""

import os
import signal
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import structlog
import trio

from node.core.secrets.redaction import quotable
from orca.host.child_processes import last_line, run_program

_log = structlog.get_logger("orca.node")
CALL_S: Final = 30.0


async def assign(command: Sequence[str], address: str, node_name: str) -> str:
    """Run `COMMAND… assign ADDRESS` and return why it failed, if it did. Cancelling kills it and its children."""

    async def kill(process: trio.Process) -> None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

    try:
        done = await run_program(
            [*command, "assign", address],
            limit_s=CALL_S,
            stderr=subprocess.STDOUT,
            deliver_cancel=kill,
            start_new_session=True,
            env={**os.environ, "ORCA_NODE_NAME": node_name},
        )
    except TimeoutError:
        return f"public.floating_ip_command did not exit within {CALL_S:g} s"
    except OSError as error:
        return f"cannot start public.floating_ip_command: {error.strerror}"
    if not done.returncode:
        return ""
    _log.warning("public.floating_ip_command failed", output=quotable(last_line(done.stdout)))
    return f"public.floating_ip_command exited with code {done.returncode}; see the node's log"
