"""A TCP server that greets each client, and then does what its first line says: `port_server.py HOST PORT`."""

import contextlib
import fcntl
import hashlib
import mmap
import queue
import random
import select
import socket
import socketserver
import struct
import sys
import termios
from pathlib import Path

GREETING = b"hello\n"
READ = b"r"
UNSYNCED = b"u"
MAPPED = b"m"


def content(size):
    return random.Random(size).randbytes(size)


class Handler(socketserver.StreamRequestHandler):
    rbufsize = 0

    def handle(self):
        with contextlib.suppress(OSError, ValueError):
            self.request.sendall(GREETING)
            name, *numbers = self.rfile.readline().decode().split()
            getattr(self, name)(*map(int, numbers))

    def echo(self):
        while piece := self.request.recv(65536):
            self.request.sendall(piece)

    def store(self):
        """Echo each byte. First write to a file for `UNSYNCED`, and to its mapping for `MAPPED`."""
        Path("/data/stored").write_bytes(bytes(mmap.PAGESIZE))
        with Path("/data/stored").open("r+b", buffering=0) as file, mmap.mmap(file.fileno(), 0) as mapping:
            while request := self.request.recv(1):
                if request == UNSYNCED:
                    file.write(request)
                elif request == MAPPED:
                    mapping.write(request)
                self.request.sendall(request)

    def set_up(self):
        Path("/data/ready").touch()

    def address(self):
        self.request.sendall(self.client_address[0].encode())

    def digest(self):
        self.request.sendall(hashlib.sha256(self.rfile.read()).digest())

    def send(self, size):
        self.request.sendall(content(size))

    def send_and_reset(self, size):
        """Wait until the content is acknowledged, because the reset would otherwise discard it on any port."""
        self.send(size)
        while any(fcntl.ioctl(self.request, termios.TIOCOUTQ, bytes(4))):
            select.select([self.request], [], [], 0.01)
        self.request.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    def refuse_upload(self):
        self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.request.recv(1, socket.MSG_PEEK)
        self.request.sendall(b"too large")

    def urgent(self):
        select.select([], [], [self.request], 10)
        self.request.sendall(self.request.recv(1, socket.MSG_OOB) + b"|" + self.rfile.read())

    def record(self, key, closes_first):
        """Keep how much the client has sent, and how it has ended."""
        self.request.sendall(b"go")
        if closes_first:
            self.request.shutdown(socket.SHUT_WR)
        size, ending = 0, "closed"
        try:
            while piece := self.request.recv(65536):
                size += len(piece)
        except ConnectionResetError:
            ending = "reset"
        self.server.records.setdefault(key, queue.Queue()).put(f"{size} {ending}")

    def report(self, key):
        self.request.sendall(self.server.records.setdefault(key, queue.Queue()).get().encode())


class Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 1024

    def __init__(self, host, port):
        super().__init__((host, port), Handler)
        self.records = {}

    def shutdown_request(self, request):
        request.close()  # the default would end every connection in good order first


if __name__ == "__main__":
    Server(sys.argv[1], int(sys.argv[2])).serve_forever()
