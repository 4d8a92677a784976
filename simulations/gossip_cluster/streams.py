"""Simulated TCP connections between members: one request, then one response or a failure."""

from typing import Final, Protocol

import msgspec

from gossip.codec.streams import StreamReader
from gossip.effects import OpenStream
from gossip.events import IoEvent, StreamFailed, StreamReceived, StreamReplied
from gossip.swim_and_serf_messages import Address, StreamMessage
from simulations.network import Network
from simulations.world import Timer, World

RETRANSMIT_S: Final = 0.2
"""Linux's minimum retransmission timeout. It doubles with each retry."""
HANDSHAKE: Final = 3
"""One-way trips until the request arrives: two to connect and one to carry it."""


class Endpoint(Protocol):
    """A listener at an address."""

    def receive(self, event: IoEvent) -> None:
        """Process an event, now or when its turn comes."""
        ...

    def stream_input(self) -> StreamReader:
        """Create a reader for one stream."""
        ...


class _Exchange(msgspec.Struct):
    """A connection from `opener` to `to`. `number` is the opener's id for it."""

    opener: Address
    number: int
    to: Address
    deadline: Timer


class Streams:
    """All connections of a group. They share the datagram network's partitions and loss.

    `bytes_sent` counts bytes by sender.
    """

    def __init__(self, world: World, network: Network[bytes]) -> None:
        self.bytes_sent: dict[Address, int] = {}
        self.opened = 0
        self._world = world
        self._network = network
        self._rng = world.random_stream("streams")
        self._endpoints: dict[Address, Endpoint] = {}
        self._exchanges: dict[int, _Exchange] = {}

    def attach(self, address: Address, endpoint: Endpoint) -> None:
        """Accept connections to `address` on `endpoint`."""
        self._endpoints[address] = endpoint

    def detach(self, address: Address) -> None:
        """Stop listening. Outgoing connections are dropped and incoming ones are reset."""
        self._endpoints.pop(address, None)
        for stream, exchange in list(self._exchanges.items()):
            if exchange.opener == address:
                self._end(stream)
            elif exchange.to == address:
                self._world.after(self._travel_s(1), lambda stream=stream: self._fail(stream, "connection reset"))  # type: ignore[misc]

    def open(self, opener: Address, order: OpenStream) -> None:
        """Open a connection as the real driver would."""
        self.opened += 1
        stream = self.opened
        deadline = self._world.after(order.timeout_s, lambda: self._fail(stream, "no answer in time"))
        self._exchanges[stream] = _Exchange(opener, order.exchange, order.to, deadline)
        self._count(opener, order.data)
        self._world.note(f"{opener.host} connects to {order.to.host}", order.data)
        self._world.after(self._travel_s(HANDSHAKE), lambda: self._arrive(stream, order))

    def reply(self, stream: int, data: bytes) -> None:
        """Send the response, unless the connection has already closed."""
        exchange = self._exchanges.get(stream)
        if exchange is None:
            return
        self._count(exchange.to, data)
        self._world.note(f"{exchange.to.host} answers {exchange.opener.host}", data)
        self._world.after(self._travel_s(1), lambda: self._arrive_back(stream, data))

    def _count(self, speaker: Address, data: bytes) -> None:
        self.bytes_sent[speaker] = self.bytes_sent.get(speaker, 0) + len(data)

    def _travel_s(self, trips: int) -> float:
        """Return the duration of `trips` one-way trips, including retransmissions."""
        conditions = self._network.conditions
        total_s = 0.0
        for _ in range(trips):
            total_s += conditions.delay_s_min + self._rng.pause_s(conditions.delay_s_mean)
            again_s = RETRANSMIT_S
            while self._rng.happens(conditions.loss):
                total_s += again_s
                again_s *= 2
        return total_s

    def _is_cut(self, exchange: _Exchange) -> bool:
        """Return whether either direction is cut, as a connection needs both."""
        return self._network.is_cut(exchange.opener, exchange.to) or self._network.is_cut(exchange.to, exchange.opener)

    def _arrive(self, stream: int, order: OpenStream) -> None:
        exchange = self._exchanges.get(stream)
        if exchange is None or self._is_cut(exchange):
            return  # it will time out
        endpoint = self._endpoints.get(exchange.to)
        if endpoint is None:
            self._fail(stream, "connection refused")
            return
        message = self._read(endpoint, order.data)
        if not order.wants_reply:
            self._end(stream)
        if message is not None:
            endpoint.receive(StreamReceived(stream=stream, source=exchange.opener, message=message))
        elif order.wants_reply:
            self._fail(stream, "the stream ended without an answer")

    def _arrive_back(self, stream: int, data: bytes) -> None:
        exchange = self._exchanges.get(stream)
        if exchange is None or self._is_cut(exchange):
            return
        endpoint = self._endpoints.get(exchange.opener)
        message = None if endpoint is None or not data else self._read(endpoint, data)
        if endpoint is None or message is None:
            self._fail(stream, "the stream ended without an answer")
            return
        self._end(stream)
        endpoint.receive(StreamReplied(exchange=exchange.number, message=message))

    @staticmethod
    def _read(endpoint: Endpoint, data: bytes) -> StreamMessage | None:
        try:
            return endpoint.stream_input().feed(data)
        except ValueError:
            return None  # encrypted with an unknown key; the real driver counts this and closes

    def _fail(self, stream: int, reason: str) -> None:
        exchange = self._exchanges.get(stream)
        if exchange is None:
            return
        self._end(stream)
        endpoint = self._endpoints.get(exchange.opener)
        if endpoint is not None:
            endpoint.receive(StreamFailed(exchange=exchange.number, reason=reason))

    def _end(self, stream: int) -> None:
        self._exchanges.pop(stream).deadline.cancel()
