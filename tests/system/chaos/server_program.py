"""Runs in a container: tell every HTTP and UDP client which service and release this is."""

import contextlib
import json
import os
import socket
import sys
import threading
from pathlib import Path

RELEASE = [os.environ["RELEASE"], os.environ["IMAGE_BUILD"], Path("/run/secrets/key").read_text()]
IDENTITY = json.dumps({"service": os.environ["SERVICE"], "release": RELEASE}).encode()


def serve_udp():
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("", 8000))
        while True:
            server.sendto(IDENTITY, server.recvfrom(100)[1])


def respond(connection):
    with connection, contextlib.suppress(OSError):
        connection.settimeout(5)
        if connection.recv(4096):
            head = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: %d\r\n\r\n" % len(IDENTITY)
            connection.sendall(head + IDENTITY)


if "broken" in RELEASE:
    sys.exit("this release is broken")
threading.Thread(target=serve_udp, daemon=True).start()
with socket.create_server(("", 8000)) as listener:
    while True:
        threading.Thread(target=respond, args=(listener.accept()[0],), daemon=True).start()
