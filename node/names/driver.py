"""Answers what containers ask for, and carries what they send to virtual addresses."""

import contextlib
from importlib import import_module
from ipaddress import IPv4Address
from typing import Final

import structlog
import trio

from node.names.directory import Directory
from node.names.forwarding import Forwarding
from node.names.kernel import Kernel
from node.names.naming import asked_for, is_ours, search_domain
from node.names.neighbours import Neighbours
from node.names.relay import Relay
from node.names.upstream import BEHIND_STUB, RESOLV_CONF, Upstream, domains_in, reachable, read_text, servers_in
from node.runtime.base import Resolving
from orca.errors import RuntimeUnavailableError
from orca.model.ids import AllocationId, ProjectName

_log = structlog.get_logger("orca.names")
DNS_PORT: Final = 53
QUESTION_BYTES_MAX: Final = 4096
PASSED_ON_MAX: Final = 512
DOMAINS_MAX: Final = 6
SERVERS_MAX: Final = 3
"""As many of each as a resolver of any system library looks at."""
READY_S: Final = 15.0
RETRY_MIN_S: Final = 1.0
RETRY_MAX_S: Final = 60.0
Peer = tuple[object, ...]


class Names:
    """`neighbours` are who asks; `relay` carries what is sent to virtual addresses."""

    def __init__(
        self, directory: Directory, neighbours: Neighbours, relay: Relay, kernel: Kernel, forwarding: Forwarding
    ) -> None:
        self._directory = directory
        self._neighbours = neighbours
        self._relay = relay
        self._address = str(directory.node_address)
        self._kernel = kernel
        self._forwarding = forwarding
        self._upstream = Upstream(self._address)
        self._is_needed = trio.Event()
        self._is_settled = trio.Event()
        self._objection = kernel.objection()
        self.problem = self._objection
        """Why names lead to copies on this computer only; empty when they lead everywhere."""

    def need(self) -> None:
        """There is, or will be, a container that asks for names."""
        self._is_needed.set()

    async def resolving(self, project: ProjectName, networks: tuple[str, ...]) -> Resolving | None:
        """How a new container on `networks` is to look up names; None: as its engine does it."""
        self.need()
        if not self.problem:
            with trio.move_on_after(READY_S):
                await self._is_settled.wait()
        if self.problem or not self._is_settled.is_set() or not networks:
            return None
        text = read_text(RESOLV_CONF)
        behind = reachable(servers_in(text)) or reachable(servers_in(read_text(BEHIND_STUB)))
        own_domains = tuple(search_domain(project, network) for network in networks)
        return Resolving(
            servers=(self._address, *behind)[:SERVERS_MAX],
            domains=(*own_domains, *domains_in(text))[:DOMAINS_MAX],
        )

    async def drain(self, allocation: AllocationId, timeout_s: float) -> None:
        """Take a stopping replica of any node out of its service address, and drain its connections from here."""
        if self._is_settled.is_set() and not self.problem:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._relay.drain, allocation, timeout_s)
                await self._forwarding.drain(allocation, timeout_s)

    async def run(self) -> None:
        """Serve as soon as somebody needs it, until cancelled; what keeps it from that is tried again."""
        await self._is_needed.wait()
        if self._objection:
            self._do_without(self._objection)
            return
        pause_s = RETRY_MIN_S
        while True:
            try:
                await self._serve()
            except (RuntimeUnavailableError, OSError) as error:
                if str(error) != self.problem:
                    self._do_without(str(error))
            await trio.sleep(pause_s)
            pause_s = min(pause_s * 2, RETRY_MAX_S)

    def _do_without(self, problem: str) -> None:
        self.problem = problem
        self._is_settled.set()
        _log.warning("services find each other by name on this computer only", reason=problem)

    async def _serve(self) -> None:
        await self._kernel.have_address()
        with trio.socket.socket(trio.socket.AF_INET, trio.socket.SOCK_DGRAM) as questions:
            try:
                await questions.bind((self._address, DNS_PORT))
            except OSError as error:
                raise RuntimeUnavailableError(
                    f"{self._address} port {DNS_PORT} is taken, perhaps by another node of this computer with the same "
                    f"port_offset: {error.strerror}"
                ) from error
            (listener,) = await trio.open_tcp_listeners(0, host=self._address)
            try:
                await self._forwarding.install(listener.socket.getsockname()[1])
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._forwarding.run)
                    nursery.start_soon(self._relay.serve, listener)
                    nursery.start_soon(self._answer, questions)
                    self.problem = ""
                    self._is_settled.set()
            finally:
                listener.socket.close()
                if not self._neighbours.any_left():
                    with trio.CancelScope(shield=True):
                        await self._kernel.forget()

    async def _answer(self, questions: trio.socket.SocketType) -> None:
        packets = await trio.to_thread.run_sync(import_module, "node.names.packets")  # 150 ms of importing
        async with trio.open_nursery() as nursery:
            while True:
                packet, peer = await questions.recvfrom(QUESTION_BYTES_MAX)
                question = packets.read_question(packet)
                if question is None:
                    continue
                if is_ours(question.name):
                    await _send(questions, packets.answer(question, self.addresses(question.name, peer[0])), peer)
                elif len(nursery.child_tasks) < PASSED_ON_MAX:
                    nursery.start_soon(self._pass_on, questions, packet, peer, packets.pass_by(question))
                else:
                    await _send(questions, packets.pass_by(question), peer)

    async def _pass_on(self, questions: trio.socket.SocketType, packet: bytes, peer: Peer, otherwise: bytes) -> None:
        await _send(questions, await self._upstream.ask(packet) or otherwise, peer)

    def addresses(self, name: str, client: str) -> list[IPv4Address] | None:
        """Resolve a name for the container with the address `client`; None if there is no such name."""
        asked = asked_for(name)
        record = None if asked is None else self._directory.find(asked)
        if asked is None or record is None:
            return None
        local = [copy.allocation for copy in self._directory.beside(record)]
        if len(local) == 1 and any(one.address == client for one in self._neighbours.attachments().get(local[0], ())):
            # Some servers bind to their own name. A container's own address is valid for as long as it can cache it.
            own = self._neighbours.address(local[0], asked.project, asked.network)
            if own is not None:
                return [IPv4Address(own)]
        return [self._directory.address_of(record)]


async def _send(questions: trio.socket.SocketType, packet: bytes, peer: Peer) -> None:
    with contextlib.suppress(OSError):  # it has gone meanwhile
        await questions.sendto(packet, peer)
