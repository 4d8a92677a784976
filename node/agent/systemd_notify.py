"""Report the daemon's state to systemd, as in sd_notify(3). Does nothing outside a unit."""

import functools
import os
import socket
import time
from collections.abc import MutableMapping
from typing import Final

import structlog

_log = structlog.get_logger("orca.node")
_VARIABLE: Final = "NOTIFY_SOCKET"
_SEND_S: Final = 1.0
_AFTER_DRAIN_S: Final = 60
"""Time for the rest of a stop or reload, after the clients have been drained."""


class SystemdNotifier:
    """Sends state changes to the socket named in `environ`, and removes the name so that no child inherits it."""

    def __init__(self, environ: MutableMapping[str, str]) -> None:
        self._environ = environ
        self._address = environ.pop(_VARIABLE, "")
        self._pid = os.getpid()

    def status(self, text: str, *fields: str) -> None:
        """Set the line that `systemctl status` shows, and send `fields` with it."""
        if not self._address or os.getpid() != self._pid:  # a fork that finishes connections is not the daemon
            return
        message = "\n".join((*fields, f"STATUS={' '.join(text.splitlines())[:1000]}"))
        address = f"\0{self._address[1:]}" if self._address.startswith("@") else self._address
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.settimeout(_SEND_S)
                sender.sendto(message.encode(errors="replace"), address)
        except OSError as error:
            _log.warning("cannot notify systemd", socket=self._address, reason=str(error))

    def ready(self, text: str) -> None:
        """Report that the API and the ingress are listening. The cluster may still lack a quorum."""
        self.status(text, "READY=1")

    def reloading(self, drain_s: float) -> None:
        """Report a reload that first drains clients for up to `drain_s`. The next daemon's `ready` ends it."""
        self.status("Reloading", "RELOADING=1", f"MONOTONIC_USEC={time.monotonic_ns() // 1000}", _more_time(drain_s))

    def stopping(self, drain_s: float) -> None:
        """Report a shutdown that first drains clients for up to `drain_s`."""
        self.status("Stopping; containers keep running", "STOPPING=1", _more_time(drain_s))

    def stopping_replicas(self, limit_s: float) -> None:
        """Report that a shutdown of the host waits up to `limit_s` for replicas."""
        self.status("Stopping the replicas that depend on others", _more_time(limit_s))

    def failed(self, error: BaseException) -> None:
        """Report the reason why the daemon exits."""
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        self.status(f"Failed: {str(error) or type(error).__name__}")

    def pass_on(self) -> None:
        """Put the socket's name back in the environment, immediately before the daemon re-executes itself."""
        if self._address:
            self._environ[_VARIABLE] = self._address


def _more_time(drain_s: float) -> str:
    """Return the field that keeps the unit's timeouts from cutting off a long `proxy.stop_timeout_s`."""
    return f"EXTEND_TIMEOUT_USEC={int((drain_s + _AFTER_DRAIN_S) * 1e6)}"


@functools.cache
def notifier() -> SystemdNotifier:
    """Return this process's notifier."""
    return SystemdNotifier(os.environ)
