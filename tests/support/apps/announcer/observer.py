"""Ask the announcer for numbers by every way in, receive its calls, and record all that arrives."""

import collections
import contextlib
import re
import selectors
import socket
import threading
import time
from dataclasses import dataclass
from typing import NamedTuple

from tests.support.apps.announcer.program import HTTP_PORT, PATIENCE_S, TIMEOUT_S
from tests.support.hosts.host import Host
from tests.support.hosts.network import socket_in

ROUTE_WAYS = ("get", "error", "not-found", "head", "redirect", "post", "events", "download", "websocket")
ASKED_WAYS = (*ROUTE_WAYS, "relayed-reply", "tcp-port", "udp-port", "udp-ingress", "host")
"""The observer asks for these through every host. The programs send the others by themselves."""
ANNOUNCEMENT = re.compile(rb"<(\S+) (\S+) ([0-9.]+)>")
UPGRADE = ("Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13", f"Sec-WebSocket-Key: {'A' * 22}==")


class Ports(NamedTuple):
    """The first three are on the hosts, and the others are the observer's own."""

    tcp: int
    udp: int
    udp_ingress: int
    observer: int
    exempt: int

    @classmethod
    def starting_at(cls, first):
        return cls(*range(first, first + len(cls._fields)))


class Question(NamedTuple):
    way: str
    host: Host


@dataclass
class _Link:
    """A socket that waits for numbers. Without a `question`, it is a call of the app."""

    heard_at: float
    question: Question | None = None
    request: bytes = b""
    unread: bytes = b""


class Observer:
    """Observes during a `with` block, in one thread. It keeps its records between such blocks."""

    def __init__(self, cluster, project, ports, interval_s):
        self._cluster = cluster
        self._project = project
        self._ports = ports
        self._interval_s = interval_s
        self._seen = collections.defaultdict(list)
        self._app_address = ""
        self._selector = None
        self._stopping = threading.Event()
        self._thread = None

    def __enter__(self):
        self._selector = selectors.DefaultSelector()
        self._listen(socket.SOCK_STREAM, self._ports.observer)
        self._listen(socket.SOCK_DGRAM, self._ports.observer)
        self._listen(socket.SOCK_DGRAM, self._ports.exempt)

        self._stopping.clear()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()
        return self

    def __exit__(self, *_):
        self.stop()

    def stop(self):
        if self._stopping.is_set():
            return
        self._stopping.set()
        self._thread.join()
        for key in list(self._selector.get_map().values()):
            self._close(key.fileobj)
        self._selector.close()

    def seen(self, way):
        """Return the numbers that have come by `way`, in their order and with repetitions."""
        assert self._stopping.is_set() or self._thread.is_alive(), "the observer has crashed"
        return list(self._seen[way])

    def _listen(self, kind, port):
        client = self._cluster.client
        listener = socket_in(f"/run/netns/{client.name}", kind)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind((client.address, port))
        if kind == socket.SOCK_STREAM:
            listener.listen()
        listener.setblocking(False)
        self._selector.register(listener, selectors.EVENT_READ)

    def _run(self):
        next_tick_at = 0
        while not self._stopping.is_set():
            now = time.monotonic()
            if now >= next_tick_at:
                next_tick_at = now + self._interval_s - now % self._interval_s
                self._ask_all(now)
            for key, _ in self._selector.select(max(0, next_tick_at - time.monotonic())):
                if key.data is None:
                    self._serve(key.fileobj)
                else:
                    self._advance(key.fileobj, key.data)

    def _ask_all(self, now):
        """A question that has waited for long is asked again, but its answer would still count."""
        pending = set()
        for key in list(self._selector.get_map().values()):
            if key.data is None:
                continue
            silence_s = now - key.data.heard_at
            if silence_s > TIMEOUT_S:
                self._close(key.fileobj)
            elif silence_s < PATIENCE_S + self._interval_s:
                pending.add(key.data.question)

        for host in self._cluster.live:
            for way in ASKED_WAYS:
                if Question(way, host) not in pending:
                    self._ask(Question(way, host), now)

    def _ask(self, question, now):
        way, host = question
        ports = {"tcp-port": self._ports.tcp, "udp-port": self._ports.udp, "udp-ingress": self._ports.udp_ingress}
        namespace = self._cluster.client
        address = (host.address, ports.get(way, 80))
        if way == "host":
            if not self._app_address:
                return
            namespace = host.network
            address = (self._app_address, HTTP_PORT)

        is_udp = way.startswith("udp-")
        connection = socket_in(f"/run/netns/{namespace.name}", socket.SOCK_DGRAM if is_udp else socket.SOCK_STREAM)
        connection.setblocking(False)
        connection.connect_ex(address)
        request = way.encode() if is_udp else self._http_request(way)
        self._selector.register(connection, selectors.EVENT_WRITE, _Link(now, question, request))

    def _http_request(self, way):
        method = way.upper() if way in {"head", "post"} else "GET"
        service = "relay" if way == "relayed-reply" else "announcer"
        headers = UPGRADE if way == "websocket" else ("Connection: close", "Content-Length: 0")
        lines = (f"{method} /{way} HTTP/1.1", f"Host: {service}.{self._project}.test", *headers, "", "")
        return "\r\n".join(lines).encode()

    def _serve(self, listener):
        with contextlib.suppress(BlockingIOError, ConnectionError):
            if listener.type == socket.SOCK_DGRAM:
                self._record(listener.recv(4096))
            else:
                connection, _ = listener.accept()
                self._selector.register(connection, selectors.EVENT_READ, _Link(time.monotonic()))

    def _advance(self, connection, link):
        """Send the request, or else read. The bytes are not parsed, so that a part of a response counts too."""
        try:
            if link.request:
                connection.send(link.request)
                link.request = b""
                self._selector.modify(connection, selectors.EVENT_READ, link)
                return
            received = connection.recv(65536)
        except OSError:
            received = b""

        link.heard_at = time.monotonic()
        link.unread = self._record(link.unread + received)
        if not received or connection.type == socket.SOCK_DGRAM:
            self._close(connection)

    def _record(self, received):
        """Record the announcements, and return what follows the last one."""
        end = 0
        for found in ANNOUNCEMENT.finditer(received):
            end = found.end()
            project, way, value = (part.decode() for part in found.groups())
            if project != self._project:
                continue
            if way == "address":
                self._app_address = value
            else:
                self._seen[way].append(int(value))
        return received[end:]

    def _close(self, connection):
        self._selector.unregister(connection)
        connection.close()
