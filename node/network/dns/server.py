"""Serve DNS over UDP and TCP. The daemon and the fallback server both run this."""

import contextlib
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

import trio

from node.network.dns import codec
from node.network.dns.answer_redirects import AnswerRedirects
from node.network.dns.forwarder import Upstream, read_text, receive_message, send_message
from node.network.dns.resolver import Answer, Resolver, Unresolved
from node.network.dns.snapshot import DnsSnapshot
from node.network.dns.sockets import DnsSockets
from node.network.recent_calls import Call, calls_to, table_path

QUESTION_BYTES_MAX: Final = 4096
WAITING_MAX: Final = 512
CONNECTIONS_MAX: Final = 128
CONNECTION_IDLE_S: Final = 10.0
POLL_S: Final = 0.05
FINISH_S: Final = 4.0
"""Docker does not wait longer for a response."""


class DnsServer:
    """Responds from the current `snapshot`. A query waits up to `caller_wait_s` for a new replica to appear there.

    A container that asks for a service also waits while the host `lacks_rules_for` its addresses.
    """

    def __init__(
        self,
        sockets: DnsSockets,
        snapshot: Callable[[], DnsSnapshot],
        caller_wait_s: float = 0.0,
        lacks_rules_for: Callable[[Collection[str]], bool] = lambda _: False,
    ) -> None:
        self._lacks_rules_for = lacks_rules_for
        self._sockets = sockets
        self._snapshot = snapshot
        self._caller_wait_s = caller_wait_s
        self._upstream = Upstream(sockets.udp.getsockname()[0])
        self._cached = Resolver(DnsSnapshot())
        self._calls_path = Path(table_path(sockets.udp.getsockname()[0]))
        self._redirects = AnswerRedirects()
        self._receiving = (trio.CancelScope(), trio.CancelScope())
        self._is_finished = trio.Event()

    async def serve(self) -> None:
        """Serve until cancelled or finished."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._serve_udp)
            nursery.start_soon(self._serve_tcp)
        self._is_finished.set()

    async def finish(self) -> None:
        """Leave new queries to the next holder of the sockets, and wait for the responses to those received."""
        for scope in self._receiving:
            scope.cancel()
        with trio.move_on_after(FINISH_S):
            await self._is_finished.wait()

    async def _serve_udp(self) -> None:
        async with trio.open_nursery() as nursery:
            with self._receiving[0]:
                while True:
                    packet, peer = await self._sockets.udp.recvfrom(QUESTION_BYTES_MAX)
                    question = codec.read_question(packet)
                    if question is None:
                        continue
                    response = self._response_at_once(question, peer[0])
                    if response is None and len(nursery.child_tasks) < WAITING_MAX:
                        nursery.start_soon(self._respond_later, question, packet, peer)
                    else:
                        await self._send(response or codec.pass_by(question), peer)

    async def _respond_later(self, question: codec.Question, packet: bytes, peer: tuple[str, int]) -> None:
        await self._send(await self._response(question, packet, peer[0]), peer)

    async def _send(self, response: bytes, peer: tuple[str, int]) -> None:
        with trio.move_on_after(FINISH_S) as scope, contextlib.suppress(OSError):  # the client is gone
            scope.shield = True  # from `finish`
            await self._sockets.udp.sendto(response, peer)

    async def _serve_tcp(self) -> None:
        async with trio.open_nursery() as nursery:
            with self._receiving[1]:
                while True:
                    try:
                        connection, peer = await self._sockets.tcp.accept()
                    except OSError:  # out of descriptors, or the client is gone
                        await trio.sleep(POLL_S)
                        continue
                    if len(nursery.child_tasks) < CONNECTIONS_MAX:
                        nursery.start_soon(self._serve_connection, connection, peer[0])
                    else:
                        connection.close()

    async def _serve_connection(self, connection: trio.socket.SocketType, client: str) -> None:
        with connection, contextlib.suppress(OSError), trio.move_on_after(CONNECTION_IDLE_S) as idle:
            while question := codec.read_question(packet := await receive_message(connection), is_tcp=True):
                idle.deadline = trio.current_time() + CONNECTION_IDLE_S
                await send_message(connection, await self._response(question, packet, client))

    def _response_at_once(self, question: codec.Question, client: str) -> bytes | None:
        """Build the response, unless it has to wait for something."""
        answer = self._answer(question, client)
        if answer.may_change or not self._redirects.are_in_force(answer.namespace, answer.targets):
            return None
        return _encode(question, answer)

    async def _response(self, question: codec.Question, packet: bytes, client: str) -> bytes:
        """Build a response that may have to wait: for a new replica, a redirect or the host's resolvers."""
        answer = self._answer(question, client)
        with trio.move_on_after(self._caller_wait_s):
            while answer.may_change:
                await trio.sleep(POLL_S)
                answer = self._answer(question, client)

        await self._redirects.write(answer.namespace, answer.targets)
        return (
            _encode(question, answer)
            or await self._upstream.forward(packet, is_tcp=question.is_tcp)
            or codec.pass_by(question)
        )

    def _answer(self, question: codec.Question, client: str) -> Answer:
        resolver = self._resolver()
        if question.is_reverse:
            answer = resolver.resolve_address(question.name, client, self._read_calls)
        else:
            answer = resolver.resolve(question.name, client, self._read_calls, is_about_host=question.is_about_host)

        is_early = isinstance(answer.records, list) and self._lacks_rules_for(resolver.addresses_of(client))
        return answer._replace(may_change=True) if is_early or resolver.needs_caller(question.name, client) else answer

    def _read_calls(self, servers: Collection[str]) -> list[Call]:
        return calls_to(servers, read_text(self._calls_path))

    def _resolver(self) -> Resolver:
        if (snapshot := self._snapshot()) is not self._cached.snapshot:
            self._cached = Resolver(snapshot)
            self._redirects.keep_only({container.namespace for container in snapshot.containers})
        return self._cached


def _encode(question: codec.Question, answer: Answer) -> bytes | None:
    """Build the response; None if the host's resolvers have to."""
    match answer.records:
        case Unresolved.FORWARD:
            return None
        case Unresolved.NEXT_SERVER:
            return codec.pass_by(question)
        case Unresolved.DENY:
            return codec.answer(question, None)
        case records:
            return codec.answer_reverse(question, records) if question.is_reverse else codec.answer(question, records)
