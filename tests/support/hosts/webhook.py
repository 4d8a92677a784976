"""A notification channel whose receiver is outside the cluster, so that it outlives any host."""

import contextlib
import json
import threading
import time
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

from tests.support.hosts.network import entered


@contextlib.contextmanager
def webhook_channel(cluster):
    """Add the channel, and yield the growing list of its messages: `title`, `message`, `type`, `notice` and `at_ms`."""
    messages = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            message = json.loads(self.rfile.read(int(self.headers["content-length"])))
            messages.append({**message, "notice": self.headers["x-orca-notice"], "at_ms": int(time.time() * 1000)})
            self.send_response_only(200)
            self.end_headers()

    with entered(f"/run/netns/{cluster.client.name}"):
        server = ThreadingTCPServer((cluster.client.address, 0), Handler)
    server.daemon_threads = True
    with server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            address, port = server.server_address
            cluster.orca("alerts", "notify", "add", "ops", f"json://{address}:{port}/alerts")
            yield messages
        finally:
            server.shutdown()


def is_resolution(message):
    """Return whether a message only reports resolved alerts."""
    return message["type"] == "success"
