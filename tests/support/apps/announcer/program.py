"""Runs in a container, as the `app` with the volume, a stateless `relay` of its project, or a `caller` outside it.

Every announcement has its own write, and reads `<PROJECT WAY NUMBER>`. The environment says where the observer is.
"""

import contextlib
import http.client
import http.server
import os
import signal
import socket
import sys
import threading
import time
from pathlib import Path
from urllib.parse import urlsplit

HTTP_PORT = 8000
UDP_PORT = 8001
STATUSES = {"error": 500, "not-found": 404, "redirect": 302}
STREAM_LENGTH = 30
PATIENCE_S = 4
"""After this time the next attempt begins, although the last one still waits."""
TIMEOUT_S = 60
"""An attempt outlasts a takeover and the timeout of a hold, because output must not be released at those either."""


def await_tick(interval_s):
    """All programs act at the same instants, so that their writes share a few rounds."""
    threading.Event().wait(interval_s - time.monotonic() % interval_s)


class Role:
    def __init__(self):
        self.project = os.environ["PROJECT"]
        self.node = os.environ.get("ORCA_NODE", "")
        self.observer = (os.environ["OBSERVER_HOST"], int(os.environ["OBSERVER_PORT"]))
        self.interval_s = float(os.environ["INTERVAL_S"])

    def repeat(self, action, *arguments, patience_s=PATIENCE_S):
        """Call `action` at every tick from now on, whatever becomes of its connections."""

        def attempt():
            with contextlib.suppress(OSError, http.client.HTTPException):
                action(*arguments)

        def loop():
            while True:
                await_tick(self.interval_s)
                thread = threading.Thread(target=attempt)
                thread.start()
                thread.join(patience_s)

        threading.Thread(target=loop).start()

    def call(self, message):
        with socket.create_connection(self.observer, TIMEOUT_S) as link:
            link.sendall(message)

    def send_datagram(self, message, port=None):
        host, usual_port = self.observer
        with socket.socket(type=socket.SOCK_DGRAM) as link:
            link.sendto(message, (host, port or usual_port))

    def fetch(self, target):
        """Return the app's response to a GET."""
        link = http.client.HTTPConnection(os.environ["APP_HOST"], HTTP_PORT, timeout=TIMEOUT_S)
        with contextlib.closing(link):
            link.request("GET", target)
            return link.getresponse().read()

    def serve_http(self):
        server = Server(("", HTTP_PORT), Handler)
        server.role = self
        server.serve_forever()


class App(Role):
    def __init__(self):
        super().__init__()
        self._volume = Path(os.environ["VOLUME"])
        self._lock = threading.Lock()

    def run(self):
        self.repeat(lambda: self.call(self.announce("call")))
        self.repeat(lambda: self.send_datagram(self.announce("datagram")))
        self.repeat(self._keep_calling, patience_s=None)
        self.repeat(self._charge_invoice)
        self.repeat(self._report_address)
        if exempt_port := os.environ.get("EXEMPT_PORT"):
            self.repeat(lambda: self.send_datagram(self.announce("exempt"), int(exempt_port)))

        threading.Thread(target=self._serve_udp).start()
        self.serve_http()

    def announce(self, way):
        """Write a new number without syncing it, and return its announcement."""
        with self._lock, (self._volume / "numbers").open("a") as file:
            number = time.monotonic_ns()
            file.write(f"{number}\n")
        return f"<{self.project} {way} {number}>".encode()

    def respond(self, request):
        """The path names the way. A relay adds its node, and gets a number only if that is another one."""
        target = urlsplit(request.path)
        way = target.path.strip("/")
        if way in {"events", "download", "websocket"}:
            self._stream(request, way)
        elif way == "caller-address":
            request.reply(200, request.client_address[0].encode())
        elif target.query == self.node:
            request.reply(200, b"")
        else:
            request.reply(STATUSES.get(way, 200), self.announce(way))

    def _stream(self, request, way):
        request.close_connection = True
        if way == "websocket":
            request.send_response(101)
            request.send_header("Connection", "Upgrade")
            request.send_header("Upgrade", "websocket")
        else:
            request.send_response(200)
            request.send_header("Connection", "close")
            request.send_header("Content-Type", "text/event-stream" if way == "events" else "application/octet-stream")
        request.end_headers()

        for _ in range(STREAM_LENGTH):
            message = self.announce(way)
            if way == "websocket":
                request.wfile.write(bytes([0x81, len(message)]) + message)  # one frame of text
            else:
                request.wfile.write(b"data: %s\n\n" % message)
            await_tick(self.interval_s)

    def _serve_udp(self):
        with socket.socket(type=socket.SOCK_DGRAM) as server:
            server.bind(("", UDP_PORT))
            while True:
                way, client = server.recvfrom(100)
                with contextlib.suppress(OSError):
                    server.sendto(self.announce(way.decode()), client)

    def _keep_calling(self):
        """A new call already waits with its handshake, so only an open one shows that data waits too."""
        with socket.create_connection(self.observer, PATIENCE_S) as link:
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1000 * PATIENCE_S * 3)
            for _ in range(STREAM_LENGTH):
                link.sendall(self.announce("open-call"))
                await_tick(self.interval_s)

    def _charge_invoice(self):
        """Commit that the next invoice is charged, and then call the bank. One server never charges it twice."""
        with self._lock, (self._volume / "charged").open("ab", buffering=0) as file:
            file.write(b"x")
            os.fsync(file.fileno())
            invoice = file.tell()
        self.call(f"<{self.project} invoice {invoice}>".encode())

    def _report_address(self):
        """The observer calls this address from the hosts themselves."""
        with socket.socket(type=socket.SOCK_DGRAM) as link:
            link.connect(self.observer)
            address, _ = link.getsockname()
            link.send(f"<{self.project} address {address}>".encode())


class Relay(Role):
    def run(self):
        self.repeat(lambda: self.call(self.fetch(f"/relayed-call?{self.node}")))
        self.repeat(lambda: self.send_datagram(self.fetch(f"/relayed-datagram?{self.node}")))
        self.serve_http()

    def respond(self, request):
        request.reply(200, self.fetch(f"{request.path}?{self.node}"))


class Caller(Role):
    """It is outside the project, so what it passes on to the observer has already left that."""

    def run(self):
        self.repeat(lambda: self.send_datagram(self.fetch(f"/{os.environ['WAY']}")))
        threading.Event().wait()


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def server_bind(self):
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.socket.bind(self.server_address)  # the default also looks up the host's name, which can take seconds


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        with contextlib.suppress(OSError, http.client.HTTPException):
            super().handle()

    def do_GET(self):
        self.server.role.respond(self)

    def do_HEAD(self):
        self.do_GET()

    def do_POST(self):
        self.do_GET()

    def reply(self, status, message):
        """The headers have the message too, so they must not be released ahead of the body."""
        self.send_response(status)
        self.send_header("Announcement", message.decode())
        self.send_header("Content-Length", str(len(message)))
        if status == STATUSES["redirect"]:
            self.send_header("Location", "/")
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(message)

    def log_message(self, *_):
        pass


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    roles = {"app": App, "relay": Relay, "caller": Caller}
    roles[sys.argv[1]]().run()
