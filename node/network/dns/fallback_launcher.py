"""Keep a process ready that becomes the fallback DNS server when the daemon exits or hangs.

Until then it is a shell, which needs a tenth of Python's memory, and which starts the release that is installed then.
"""

import contextlib
import socket
import struct
import sys
from pathlib import Path
from typing import Final

import trio

from node.core.clock.polling import sleep_until_poll
from node.core.tasks.detached_process import start_detached
from node.network.dns.sockets import DnsSockets

LOG_NAME: Final = "dns-standby.log"
HEARTBEAT_S: Final = 0.5
SILENCE_S: Final = 2
"""With the fallback server's start, this must stay below the 4 s that Docker waits for a response."""
DAEMON_RESUMED: Final = 75
"""The exit code with which the fallback server asks the shell to wait again."""
_SCRIPT: Final = f"""
while :; do
  while read -r line <&1; do [ -n "$line" ] || exit; done
  "$@" <&1 > /dev/null
  [ $? = {DAEMON_RESUMED} ] || exit
done &
"""
"""Standard output is a socket to the daemon, because a background job gets no input. An empty line ends the shell.

`read` fails when the daemon exits, and also when the socket's receive timeout passes without a heartbeat.
"""


class FallbackLauncher:
    """Controls the process that would serve the snapshot at `path`."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lifeline: socket.socket | None = None

    async def arm(self, sockets: DnsSockets) -> None:
        """Start the process unless it is running. Raises OSError."""
        if self._lifeline is not None:
            with contextlib.suppress(BlockingIOError):
                self._lifeline.recv(1, socket.MSG_DONTWAIT)  # returns only if the process was killed
                self.release()
        if self._lifeline is None:
            self._lifeline = await trio.to_thread.run_sync(self._start, sockets.descriptors)

    async def send_heartbeats(self) -> None:
        """Keep the process waiting for as long as the daemon's event loop runs."""
        while True:
            self._send(b".\n")
            await sleep_until_poll(HEARTBEAT_S)

    def dismiss(self) -> None:
        """End the process."""
        self._send(b"\n")
        self.release()

    def release(self) -> None:
        """Let the process take over now."""
        if self._lifeline is not None:
            self._lifeline.close()
        self._lifeline = None

    def _send(self, line: bytes) -> None:
        if self._lifeline is not None:
            with contextlib.suppress(OSError):
                self._lifeline.send(line, socket.MSG_DONTWAIT)

    def _start(self, descriptors: list[int]) -> socket.socket:
        # The module and its log keep the name "standby": the previous release starts the one, and documents the other.
        fallback = [sys.executable, "-m", "node.network.dns.standby", str(self._path), *map(str, descriptors)]
        ours, theirs = socket.socketpair()
        theirs.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", SILENCE_S, 0))
        with ours, theirs:
            log = self._path.with_name(LOG_NAME)
            start_detached(_SCRIPT, ["orca-dns-standby", *fallback], descriptors, log, stdout=theirs.fileno())
            return ours.dup()
