"""Serve a client's calls, one JSON line each, and keep two clients from changing the host together.

A call runs to its end even if the connection is lost, and the next client's calls wait for it. The host may not notice
that loss for hours, so a client does not wait for an idle predecessor: it ends it.
"""

import dataclasses
import fcntl
import functools
import json
import os
import signal
import sys
from contextlib import suppress
from typing import Any

from orca.cli.servers.remote.programs import RUN_DIR, StepError


def serve() -> None:
    """Respond to calls until an empty line or the end of the input."""
    signal.signal(signal.SIGHUP, lambda *_: None)
    signal.signal(signal.SIGUSR1, lambda *_: sys.exit("another orca command has taken over this host"))
    RUN_DIR.mkdir(mode=0o700, exist_ok=True)
    while line := sys.stdin.readline().strip():
        module, name, arguments, keywords = json.loads(line)
        with (RUN_DIR / "call.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            reply: dict[str, Any]
            try:
                reply = {"result": getattr(sys.modules[module], name)(*arguments, **keywords)}
            except (StepError, OSError, UnicodeError) as error:
                reply = {"error": str(error), "hint": getattr(error, "hint", "")}
        sys.stdout.write(json.dumps(reply, default=dataclasses.asdict) + "\n")
        sys.stdout.flush()


def take_over() -> None:
    """Become the only session that may change this host, until this process exits."""
    owner = _open_owner_lock()
    try:
        fcntl.flock(owner, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        with suppress(ProcessLookupError):
            os.kill(int(os.pread(owner, 16, 0)), signal.SIGUSR1)
        fcntl.flock(owner, fcntl.LOCK_EX)
    os.pwrite(owner, b"%16d" % os.getpid(), 0)


@functools.cache
def _open_owner_lock() -> int:
    # A lock belongs to one open file. With a second one, a session that takes over again would end itself.
    return os.open(RUN_DIR / "owner.lock", os.O_RDWR | os.O_CREAT, 0o600)
