"""A proxy for the Docker socket that holds chosen requests until the test releases them."""

import contextlib
import re
import select
import socket
import socketserver
import threading

from tests.support.images import DEFAULT_SOCKET


class Gate:
    """Holds the requests that start with `pattern`. `held` has their connections."""

    def __init__(self, pattern):
        self.pattern = re.compile(pattern)
        self.held = []
        self.opened = threading.Event()

    def is_abandoned(self):
        """Return whether the client of a held request has given up and closed its connection."""
        hangups = select.poll()
        for connection in list(self.held):
            hangups.register(connection, select.POLLRDHUP)
        return bool(hangups.poll(0))


class _Handler(socketserver.BaseRequestHandler):
    def handle(self):
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as engine:
            engine.connect(str(DEFAULT_SOCKET))
            while True:
                source = select.select([self.request, engine], [], [])[0][0]
                if not (data := source.recv(65536)):
                    return
                for gate in self.server.gates:
                    if gate.pattern.match(data):
                        gate.held.append(self.request)
                        gate.opened.wait()
                (self.request if source is engine else engine).sendall(data)


@contextlib.contextmanager
def gated_engine(path, *gates):
    """Serve the proxy at `path`, and yield its URL."""
    with socketserver.ThreadingUnixStreamServer(str(path), _Handler, bind_and_activate=False) as server:
        server.daemon_threads, server.request_queue_size, server.gates = True, 128, gates
        server.server_bind()
        server.server_activate()
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield f"unix://{path}"
        finally:
            for gate in gates:
                gate.opened.set()
            server.shutdown()
