"""A TCP relay that delays every packet and can be stalled."""

import contextlib
import select
import socket
import socketserver
import threading
from collections.abc import Iterator

from tests.support.waiting import pause

PACKET_BYTES = 1400


@contextlib.contextmanager
def slow_link(port: int, delay_s: float) -> Iterator[tuple[int, threading.Event]]:
    """Yield a port that forwards to `port`, one packet every `delay_s`, and an event that stalls it while clear."""
    flowing = threading.Event()
    flowing.set()

    class Passing(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as remote:
                while True:
                    source = select.select([self.request, remote], [], [])[0][0]
                    if not (packet := source.recv(PACKET_BYTES)):
                        return
                    pause(delay_s)
                    flowing.wait()
                    (self.request if source is remote else remote).sendall(packet)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Passing) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server.server_address[1], flowing
        finally:
            flowing.set()
            server.shutdown()
