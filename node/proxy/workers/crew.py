"""The node's side: a proxy that has others accept for it, keeps them alive, and adds up what they say."""

import itertools
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import reduce
from typing import Any, Final

import msgspec
import structlog
import trio

from node.acme.flow import Proof
from node.proxy.certificates import CertificateTable, Chain
from node.proxy.latency import NO_TRAFFIC, ServiceTraffic
from node.proxy.routes import RoutedService, RouteTable, Target
from node.proxy.server import ProxyServer
from node.proxy.traffic import ProxyStats
from node.proxy.wires import SecureSocket, bare_socket, reset_socket
from node.proxy.workers.channel import Channel
from node.proxy.workers.evenness import shared_counts
from node.proxy.workers.messages import (
    AcceptNoMore,
    Begin,
    Certificates,
    Dial,
    Dialed,
    Drain,
    Drained,
    GiveLastAnswers,
    LastAnswersGiven,
    PassedOn,
    Report,
    Serve,
    Services,
    Show,
    Taken,
    Word,
)
from node.telemetry.spans import Tracer
from orca.model.ids import AllocationId, ServiceId

_log = structlog.get_logger("orca.proxy")
SILENT_S: Final = 20.0
"""A worker that says nothing for so long hangs: it reports several times in that."""
_LOOKS: Final = 4
GRACE_S: Final = 2.0
_PAUSE_S: Final = 0.2
_PAUSE_MAX_S: Final = 10.0
_PIECE: Final = 25
"""Services or certificates in one message: each may have pages of 16 KB, and a message has 8 MB at most."""


class Worker:
    """What the node knows of one. `kill` ends it at once."""

    def __init__(self, channel: Channel[Word], kill: Callable[[], None]) -> None:
        self.channel = channel
        self.kill = kill
        self.known: dict[ServiceId, RoutedService] = {}
        self.shown: dict[bytes, Chain] = {}
        self.taken = 0
        self.report = Report(stats=ProxyStats(), services={}, queues={}, left_out=())
        self.drained: dict[int, int] = {}
        self.heard = 0
        """How many messages."""
        self.serves = False
        self.gave_last_answers = False
        self.is_gone = False
        self._heard = trio.Event()

    def hear(self) -> None:
        """It has said something."""
        self.heard += 1
        self._heard.set()
        self._heard = trio.Event()

    async def until(self, is_so: Callable[[], bool]) -> None:
        """Wait for something that it says, or for its end."""
        while not (self.is_gone or is_so()):
            await self._heard.wait()


class CrewedProxy(ProxyServer):
    """The proxy of a node with `count` workers, which get `begin` as their first word."""

    def __init__(self, *given: Any, count: int, begin: Begin, **settings: Any) -> None:
        super().__init__(*given, **settings)
        self._count_wanted = count
        self._begin = begin
        self._workers: list[Worker] = []
        self._table: RouteTable | None = None
        self._certificates: CertificateTable | None = None
        self._chains: dict[bytes, Chain] = {}
        self._number = 0
        self._drains = itertools.count()
        self._is_parting = False
        self._past = Report(stats=ProxyStats(), services={}, queues={}, left_out=())
        self._tracer: Tracer | None = None
        self.proofs.told = self._tell_proof

    # ------------------------------------------------------------------ what the node says

    def set_table(self, table: RouteTable) -> None:
        """Route by `table` from now on, everywhere."""
        super().set_table(table)
        self._table = table
        self._number += 1
        served = {one.service for one in table.services}
        for gone in self._past.services.keys() - served:
            del self._past.services[gone]
        for worker in self._workers:
            self._tell_routes(worker)

    def set_certificates(self, table: CertificateTable) -> None:
        """Show the certificates of `table` from now on, everywhere."""
        super().set_certificates(table)
        self._certificates, self._chains = table, table.chains()
        for worker in self._workers:
            self._tell_certificates(worker)

    def show_where_nothing_is(self, page: bytes) -> None:
        """Answer with `page` where no service has what was asked for; workers do not depend on its file."""
        super().show_where_nothing_is(page)
        self._begin = msgspec.structs.replace(self._begin, not_found_page=page)

    def follow(self, tracer: Tracer) -> None:
        """Workers follow requests as well, and hand in what came of them."""
        super().follow(tracer)
        self._tracer = tracer
        self._begin = msgspec.structs.replace(self._begin, share=tracer.share)

    def _tell_proof(self, proof: Proof) -> None:
        for worker in self._workers:
            worker.channel.send(Show(proof=proof))

    def _tell_routes(self, worker: Worker) -> None:
        """What is different for that worker."""
        if self._table is None:
            return
        services = {one.service: one for one in self._table.services}
        known = worker.known
        changed = [one for name, one in services.items() if known.get(name) is not one and known.get(name) != one]
        gone = tuple(name for name in known if name not in services)
        worker.known = services
        for start in range(0, len(changed), _PIECE):
            worker.channel.send(Services(changed=tuple(changed[start : start + _PIECE])))
        worker.channel.send(Services(gone=gone, revision=self._table.revision, number=self._number))

    def _tell_certificates(self, worker: Worker) -> None:
        if self._certificates is None:
            return
        shown, worker.shown = worker.shown, self._chains
        fresh = tuple(one for pem, one in self._chains.items() if shown.get(pem) != one)
        gone = tuple(pem for pem in shown if pem not in self._chains)
        for start in range(0, max(len(fresh), len(gone)), _PIECE):
            end = start + _PIECE
            worker.channel.send(Certificates(chains=fresh[start:end], gone=gone[start:end]))
        worker.channel.send(Certificates(anonymous=self._certificates.anonymous, is_last=True))

    # ------------------------------------------------------------------ what is asked of all

    async def wait_unrouted(self, allocation: AllocationId) -> None:
        """Return when no table has a target of `allocation`."""
        await super().wait_unrouted(allocation)
        number = self._number
        for worker in list(self._workers):
            await worker.until(lambda worker=worker: worker.taken >= number)  # type: ignore[misc] # bound now

    async def drain(self, allocation: AllocationId, timeout_s: float) -> int:
        """Wait for the requests in flight to `allocation` everywhere; how many were cut off."""
        cut_off: list[int] = []

        async def ask(worker: Worker) -> None:
            number = next(self._drains)
            worker.channel.send(Drain(number=number, allocation=allocation, timeout_s=timeout_s))
            with trio.move_on_after(timeout_s + GRACE_S):
                await worker.until(lambda: number in worker.drained)
            cut_off.append(worker.drained.pop(number, 0))

        async with trio.open_nursery() as nursery:
            for worker in self._workers:
                nursery.start_soon(ask, worker)
            cut_off.append(await super().drain(allocation, timeout_s))
        return sum(cut_off)

    async def give_last_answers(self, patience_s: float) -> None:
        """The same, everywhere at once; all go on accepting."""
        self._is_parting = True

        async def ask(worker: Worker) -> None:
            worker.channel.send(GiveLastAnswers(patience_s=patience_s))
            with trio.move_on_after(patience_s + GRACE_S if worker.serves else 0.0):
                await worker.until(lambda: worker.gave_last_answers)

        async with trio.open_nursery() as nursery:
            for worker in self._workers:
                nursery.start_soon(ask, worker)
            await super().give_last_answers(patience_s)

    async def accept_no_more(self, keep: Callable[[socket.socket], None]) -> None:
        """The same, everywhere; then there are no workers any more."""
        workers = list(self._workers)
        for worker in workers:
            worker.channel.send(AcceptNoMore())
        await super().accept_no_more(keep)  # which ends what workers have passed on, so that they can end
        with trio.move_on_after(GRACE_S):
            for worker in workers:
                await worker.until(lambda: False)
        for worker in self._workers:
            worker.kill()  # one that was just starting, mostly

    # ------------------------------------------------------------------ what is added up

    def _reports(self) -> list[Report]:
        return [self._past, *(one.report for one in self._workers)]

    def stats(self) -> ProxyStats:
        """The counters of all, a second old."""
        own = super().stats()
        return msgspec.structs.replace(
            _sum_stats([own, *(one.stats for one in self._reports())]), table_revision=own.table_revision
        )

    def services(self) -> Mapping[ServiceId, ServiceTraffic]:
        """What each service has answered."""
        return _sum_services([super().services(), *(one.services for one in self._reports())])

    def queues(self) -> Mapping[ServiceId, float]:
        """How much of each service's room for waiting requests is taken, where there is least."""
        found = dict(super().queues())
        for report in self._reports():
            for service, taken in report.queues.items():
                found[service] = max(found.get(service, 0.0), taken)
        return found

    def left_out(self) -> tuple[AllocationId, ...]:
        """The copies that get no requests from somebody for a while."""
        reports = (one.left_out for one in self._reports())
        return tuple(dict.fromkeys(itertools.chain(super().left_out(), *reports)))

    # ------------------------------------------------------------------ the workers

    async def _accept_all(
        self, listeners: Sequence[trio.SocketListener], tls_listeners: Sequence[trio.SocketListener]
    ) -> None:
        ports = [[_duplicate(one) for one in some] for some in (listeners, tls_listeners)]
        self._listening.update(dict.fromkeys(itertools.chain(*ports)))
        counts = shared_counts()
        try:
            async with trio.open_nursery() as nursery:
                for place in range(self._count_wanted):
                    nursery.start_soon(self._keep_worker, place, counts, ports)
                await super()._accept_all((), ())  # what services ask for
        finally:
            os.close(counts)
            for one in itertools.chain(*ports):
                del self._listening[one]
                one.close()

    async def _keep_worker(self, place: int, counts: int, ports: list[list[socket.socket]]) -> None:
        pause_s = _PAUSE_S
        while not self._is_parting:
            began_at = trio.current_time()
            try:
                reason = f"exit code {await self._run_worker(place, counts, ports)}"
            except OSError as error:
                reason = f"it cannot be started: {error}"
            if not self._is_parting:
                _log.warning("a worker of the proxy ended, and another takes its place", reason=reason)
            pause_s = _PAUSE_S if trio.current_time() - began_at > _PAUSE_MAX_S else min(2 * pause_s, _PAUSE_MAX_S)
            await trio.sleep(pause_s)

    async def _run_worker(self, place: int, counts: int, ports: list[list[socket.socket]]) -> int | None:
        """From its start to its end, however that comes; its exit code. Raises OSError when it cannot be started."""
        ours, theirs = socket.socketpair()
        channel: Channel[Word] = Channel(ours, Word)
        try:
            with theirs:
                process = await trio.lowlevel.open_process(
                    [sys.executable, "-m", "node.proxy.workers", str(theirs.fileno()), str(counts)],
                    pass_fds=(theirs.fileno(), counts),
                    stdin=subprocess.DEVNULL,
                )
        except BaseException:
            channel.close()
            raise
        worker = Worker(channel, process.kill)
        self._workers.append(worker)
        try:
            self._begin_with(worker, place, ports)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(worker.channel.write)
                nursery.start_soon(_end_silent, worker, process)
                while (word := await worker.channel.receive()) is not None:
                    self._take(worker, word, nursery)
                nursery.cancel_scope.cancel()
        finally:
            self._workers.remove(worker)
            worker.is_gone = True
            worker.hear()
            self._remember(worker.report)
            worker.channel.close()
            process.kill()
            with trio.CancelScope(shield=True):
                await process.wait()
        return process.returncode

    def _begin_with(self, worker: Worker, place: int, ports: list[list[socket.socket]]) -> None:
        worker.channel.send(msgspec.structs.replace(self._begin, place=place, workers=self._count_wanted))
        self._tell_routes(worker)
        self._tell_certificates(worker)
        for proof in self.proofs.all():
            worker.channel.send(Show(proof=proof))
        sockets = [one.dup() for one in itertools.chain(*ports)]
        worker.channel.send(Serve(plain=len(ports[0]), secure=len(ports[1])), *sockets)

    def _take(self, worker: Worker, word: Word, nursery: trio.Nursery) -> None:
        """Act on what a worker says."""
        match word:
            case Taken():
                worker.taken = word.number
            case Drained():
                worker.drained[word.number] = word.cut_off
            case LastAnswersGiven():
                worker.gave_last_answers = True
            case Report():
                worker.report, worker.serves = word, True
                if self._tracer is not None:
                    for one in word.spans:
                        self._tracer.add(one.span())
            case Dial():
                nursery.start_soon(self._dial_for, worker, word.number, word.target)
            case PassedOn():
                (connected,) = worker.channel.take_sockets(1)
                connected.setblocking(False)
                if word.is_secure:
                    connected = SecureSocket(fileno=connected.detach())
                self._take_over(connected, word.peer, word.received)
        worker.hear()

    def _take_over(self, connected: socket.socket, peer: str, received: bytes) -> None:
        """Serve a client that a worker gives away, as long as there is room."""
        if self._count() >= self.limits.connections_max:
            self._evict_idle()
        if self._count() >= self.limits.connections_max:
            self._traffic.counters.turned_away += 1
            reset_socket(connected)
            return
        if isinstance(connected, SecureSocket):
            self._callers.add(connected)  # the worker still has the client, and counts it
        elif not self._may_come(connected, peer):
            return
        self._stirred.set()
        self._lane.adopt(connected, peer, received)

    async def _dial_for(self, worker: Worker, number: int, target: Target) -> None:
        """Connect to a copy on another node, for a worker."""
        try:
            stream = await self._reach(target)
        except OSError as error:
            worker.channel.send(Dialed(number=number, reason=str(error) or type(error).__name__))
        else:
            worker.channel.send(Dialed(number=number), bare_socket(stream))

    def _remember(self, report: Report) -> None:
        """Counters never go back: what a dead worker has counted stays."""
        gauges = dict.fromkeys(("in_flight", "waiting", "connections", "upstream_idle"), 0)
        self._past = Report(
            stats=_sum_stats([self._past.stats, msgspec.structs.replace(report.stats, **gauges)]),
            services=_sum_services([self._past.services, report.services]),
            queues={},
            left_out=(),
        )


async def _end_silent(worker: Worker, process: trio.Process) -> None:
    """A worker that hangs accepts nobody, and holds up whoever waits for its word."""
    heard, silent = 0, 0
    while silent < _LOOKS:  # and not by the clock, which goes on while all of this computer stands still
        await trio.sleep(SILENT_S / _LOOKS)
        heard, silent = worker.heard, silent + 1 if worker.heard == heard else 0
    _log.error("a worker of the proxy hangs and is ended", process=process.pid)
    process.kill()


def _duplicate(listener: trio.SocketListener) -> socket.socket:
    """Another number for the same socket. Whether it blocks is true for all of them, and a worker would hang there."""
    made = socket.socket(fileno=os.dup(listener.socket.fileno()))
    made.setblocking(False)
    return made


def _sum_stats(every: Iterable[ProxyStats]) -> ProxyStats:
    def add(one: ProxyStats, other: ProxyStats) -> ProxyStats:
        sums: dict[str, Any] = {
            name: getattr(one, name) + getattr(other, name) for name in one.__struct_fields__ if name != "responses"
        }
        return ProxyStats(responses=[a + b for a, b in zip(one.responses, other.responses, strict=True)], **sums)

    return reduce(add, every)


def _sum_services(every: Iterable[Mapping[ServiceId, ServiceTraffic]]) -> dict[ServiceId, ServiceTraffic]:
    found: dict[ServiceId, ServiceTraffic] = {}
    for services in every:
        for name, one in services.items():
            found[name] = found.get(name, NO_TRAFFIC).plus(one)
    return found
