"""`python -m tests.process.daemon.blocking_calls ARGS`: Orca that logs blocking calls on its event-loop thread."""

import os
import sys
import time
import traceback

import trio

from orca.cli.main import main

PROGRAM = ("tests.process.daemon.blocking_calls",)
MARK = "blocking call on the event loop:"
BLOCKING = {"http.client.send", "os.fdatasync", "os.fsync", "os.system", "subprocess.Popen", "time.sleep"}


def report(event, arguments):
    is_blocking = event in BLOCKING or (event == "socket.connect" and arguments[0].getblocking())
    if is_blocking and trio.lowlevel.in_trio_run():
        os.write(2, f"{MARK} {event}\n{''.join(traceback.format_stack(limit=8))}".encode())


def audit(module, name):
    """Raise an audit event for a function that has none of its own."""
    function = getattr(module, name)

    def audited(*arguments):
        sys.audit(f"{module.__name__}.{name}", *arguments)
        return function(*arguments)

    setattr(module, name, audited)


if __name__ == "__main__":
    audit(time, "sleep")
    audit(os, "fsync")
    audit(os, "fdatasync")
    sys.addaudithook(report)
    main()
