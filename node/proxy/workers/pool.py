"""The node's side of the multi-process proxy: starts and supervises workers and aggregates their reports."""

import itertools
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial, reduce
from typing import Any, Final

import msgspec
import structlog
import trio

from node.core.ingress.acme_challenge import ChallengeResponse
from node.core.monitoring.trace_spans import Tracer
from node.proxy.holding.confirmations import IssuePermit
from node.proxy.published_web_ports import ForGate
from node.proxy.request_metrics import NO_TRAFFIC, ServiceTraffic
from node.proxy.routing.route_table import RoutedService, RouteTable, Target
from node.proxy.routing.sni_table import CertificateTable, Chain
from node.proxy.server import ProxyServer
from node.proxy.shared_state import ProxyStats
from node.proxy.transport.buffered_socket import SecureSocket, bare_socket, reset_socket
from node.proxy.transport.ipc_channel import Channel
from node.proxy.transport.socket_handoff import socket_handoff
from node.proxy.workers.accept_balancing import shared_counts
from node.proxy.workers.messages import (
    AddChallenge,
    Begin,
    Certificates,
    Confirm,
    Confirmed,
    ConnectionsFinished,
    Dial,
    Dialed,
    Drain,
    Drained,
    FinishConnections,
    Grant,
    PassedOn,
    Report,
    RoutesApplied,
    Serve,
    Services,
    StopAccepting,
    WorkerMessage,
)
from orca.host.child_processes import reap
from orca.model.ids import AllocationId, ServiceId
from orca.timing.backoff import Backoff

_log = structlog.get_logger("orca.proxy")
SILENT_S: Final = 20.0
"""A worker that is silent this long, several report intervals, is considered hung."""
_SILENCE_CHECKS: Final = 4
GRACE_S: Final = 2.0
_RESTART: Final = Backoff(first_s=0.2, max_s=10.0)
_BATCH_SIZE: Final = 25
"""Services or certificates per message: error pages can be 16 KB each, and messages are limited to 8 MB."""


class Worker:
    """The node's state for one worker. `kill` terminates it immediately."""

    def __init__(self, channel: Channel[WorkerMessage], kill: Callable[[], None]) -> None:
        self.channel = channel
        self.kill = kill
        self.known: dict[ServiceId, RoutedService] = {}
        self.shown: dict[bytes, Chain] = {}
        self.taken = 0
        self.report = Report(stats=ProxyStats(), services={}, queues={}, left_out=())
        self.drained: dict[int, int] = {}
        self.message_count = 0
        """The number of messages received."""
        self.serves = False
        self.has_finished_connections = False
        self.is_gone = False
        self._heard = trio.Event()

    def on_message(self) -> None:
        """Count a message and wake the waiting tasks."""
        self.message_count += 1
        self._heard.set()
        self._heard = trio.Event()

    async def until(self, is_so: Callable[[], bool]) -> None:
        """Wait until `is_so` is true after a message, or the worker exits."""
        while not (self.is_gone or is_so()):
            await self._heard.wait()


class MultiProcessProxy(ProxyServer):
    """A proxy with `count` worker processes, which receive `begin` as their first message."""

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
        self._is_shutting_down = False
        self._past = Report(stats=ProxyStats(), services={}, queues={}, left_out=())
        self._tracer: Tracer | None = None
        self._issue_permit: IssuePermit = lambda _hold, _holder: None
        self.acme_challenges.on_added = self._send_challenge

    # ------------------------------------------------------------------ updates for workers

    def set_table(self, table: RouteTable) -> None:
        """Replace the route table in all processes."""
        super().set_table(table)
        self._table = table
        self._number += 1
        for gone in self._past.services.keys() - table.by_id.keys():
            del self._past.services[gone]
        for worker in self._workers:
            self._send_routes(worker)

    def set_certificates(self, table: CertificateTable) -> None:
        """Replace the certificate table in all processes."""
        super().set_certificates(table)
        self._certificates, self._chains = table, table.chains()
        for worker in self._workers:
            self._send_certificates(worker)

    def set_not_found_page(self, page: bytes) -> None:
        """Set the custom 404 page; workers receive its content, so they do not need the file."""
        super().set_not_found_page(page)
        self._begin = msgspec.structs.replace(self._begin, not_found_page=page)

    def set_tracer(self, tracer: Tracer) -> None:
        """Enable tracing in all processes; workers report their spans."""
        super().set_tracer(tracer)
        self._tracer = tracer
        self._begin = msgspec.structs.replace(self._begin, share=tracer.share)

    def set_permit_issuer(self, issue: IssuePermit) -> None:
        """Use `issue` to get the permits of the workers."""
        self._issue_permit = issue

    def _send_challenge(self, proof: ChallengeResponse) -> None:
        for worker in self._workers:
            worker.channel.send(AddChallenge(proof=proof))

    def _send_routes(self, worker: Worker) -> None:
        """Send a worker the route changes that it has not seen."""
        if self._table is None:
            return
        services = self._table.by_id
        known = worker.known
        changed = [one for name, one in services.items() if known.get(name) is not one and known.get(name) != one]
        gone = tuple(name for name in known if name not in services)
        worker.known = services
        for start in range(0, len(changed), _BATCH_SIZE):
            worker.channel.send(Services(changed=tuple(changed[start : start + _BATCH_SIZE])))
        worker.channel.send(Services(gone=gone, revision=self._table.revision, number=self._number))

    def _send_certificates(self, worker: Worker) -> None:
        if self._certificates is None:
            return
        shown, worker.shown = worker.shown, self._chains
        fresh = tuple(one for pem, one in self._chains.items() if shown.get(pem) != one)
        gone = tuple(pem for pem in shown if pem not in self._chains)
        for start in range(0, max(len(fresh), len(gone)), _BATCH_SIZE):
            end = start + _BATCH_SIZE
            worker.channel.send(Certificates(chains=fresh[start:end], gone=gone[start:end]))
        worker.channel.send(Certificates(anonymous=self._certificates.anonymous, is_last=True))

    # ------------------------------------------------------------------ operations on all workers

    async def wait_unrouted(self, allocation: AllocationId) -> None:
        """Wait until no process has a target for `allocation`."""
        await super().wait_unrouted(allocation)
        await self.wait_table_shared()

    async def wait_table_shared(self) -> None:
        """Wait until every worker has the current table."""
        number = self._number
        for worker in list(self._workers):
            await worker.until(lambda worker=worker: worker.taken >= number)  # type: ignore[misc] # binds `worker` early

    async def drain(self, allocation: AllocationId, timeout_s: float, *, aborts: bool = True) -> int:
        """Drain `allocation` in all processes and return how many requests were aborted."""
        cut_off: list[int] = []

        async def ask(worker: Worker) -> None:
            number = next(self._drains)
            worker.channel.send(Drain(number=number, allocation=allocation, timeout_s=timeout_s, aborts=aborts))
            with trio.move_on_after(timeout_s + GRACE_S):
                await worker.until(lambda: number in worker.drained)
            cut_off.append(worker.drained.pop(number, 0))

        async with trio.open_nursery() as nursery:
            for worker in self._workers:
                nursery.start_soon(ask, worker)
            cut_off.append(await super().drain(allocation, timeout_s, aborts=aborts))
        return sum(cut_off)

    async def finish_connections(self, patience_s: float) -> None:
        """Run the first shutdown phase in all processes concurrently; they keep accepting."""
        self._is_shutting_down = True

        async def ask(worker: Worker) -> None:
            worker.channel.send(FinishConnections(patience_s=patience_s))
            with trio.move_on_after(patience_s + GRACE_S if worker.serves else 0.0):
                await worker.until(lambda: worker.has_finished_connections)

        async with trio.open_nursery() as nursery:
            for worker in self._workers:
                nursery.start_soon(ask, worker)
            await super().finish_connections(patience_s)

    async def stop_accepting(self, keep: Callable[[socket.socket], None]) -> None:
        """Stop accepting in all processes and stop the workers, except those that have clients during a reload."""
        workers, is_reload = list(self._workers), socket_handoff().has_successor
        for worker in workers:
            worker.has_finished_connections = False
            worker.channel.send(StopAccepting(is_reload=is_reload))
        await super().stop_accepting(keep)  # also closes tunnelled clients, so that workers can exit
        with trio.move_on_after(GRACE_S):  # their last requests may still need the mesh or a Wasm replica
            for worker in workers:
                await worker.until(partial(_is_left_running, worker) if is_reload else lambda: False)
        for worker in self._workers:
            if not (is_reload and worker.serves):
                worker.kill()  # usually one that was still starting

    def _close_listeners(self) -> None:
        super()._close_listeners()
        for one in self._listening:
            one.close()

    @property
    def is_busy(self) -> bool:
        """Whether any process still serves a client after `shut_down`."""
        return bool(self._workers) or super().is_busy

    # ------------------------------------------------------------------ aggregated statistics

    def _reports(self) -> list[Report]:
        return [self._past, *(one.report for one in self._workers)]

    def stats(self) -> ProxyStats:
        """Return the summed counters of all processes, up to a second old."""
        own = super().stats()
        return msgspec.structs.replace(
            _sum_stats([own, *(one.stats for one in self._reports())]), table_revision=own.table_revision
        )

    def services(self) -> Mapping[ServiceId, ServiceTraffic]:
        """Return the summed traffic metrics per service."""
        return _sum_services([super().services(), *(one.services for one in self._reports())])

    def queues(self) -> Mapping[ServiceId, float]:
        """Return the highest used fraction of each service's request queue in any process."""
        found = dict(super().queues())
        for report in self._reports():
            for service, taken in report.queues.items():
                found[service] = max(found.get(service, 0.0), taken)
        return found

    def ejected(self) -> tuple[AllocationId, ...]:
        """Return the replicas that any process has ejected."""
        reports = (one.left_out for one in self._reports())
        return tuple(dict.fromkeys(itertools.chain(super().ejected(), *reports)))

    # ------------------------------------------------------------------ worker supervision

    async def _accept_all(
        self, listeners: Sequence[trio.SocketListener], tls_listeners: Sequence[trio.SocketListener]
    ) -> None:
        ports = [[_duplicate(one) for one in some] for some in (listeners, tls_listeners)]
        self._listening.update(dict.fromkeys(itertools.chain(*ports)))
        counts = shared_counts()
        try:
            async with trio.open_nursery() as nursery:
                for place in range(self._count_wanted):
                    nursery.start_soon(self._supervise_worker, place, counts, ports)
                await super()._accept_all((), ())  # only the passthrough ports
        finally:
            os.close(counts)
            for one in itertools.chain(*ports):
                del self._listening[one]
                one.close()

    async def _supervise_worker(self, place: int, counts: int, ports: list[list[socket.socket]]) -> None:
        pause_s = _RESTART.first_s
        while not self._is_shutting_down:
            began_at = trio.current_time()
            try:
                reason = f"exit code {await self._run_worker(place, counts, ports)}"
            except OSError as error:
                reason = f"failed to start: {error}"
            if not self._is_shutting_down:
                _log.warning("proxy worker exited; restarting it", reason=reason)
            has_lasted = trio.current_time() - began_at > _RESTART.max_s
            pause_s = _RESTART.first_s if has_lasted else _RESTART.after_s(pause_s)
            await trio.sleep(pause_s)

    async def _run_worker(self, place: int, counts: int, ports: list[list[socket.socket]]) -> int | None:
        """Run one worker until it exits and return its exit code. Raises OSError if it cannot start."""
        ours, theirs = socket.socketpair()
        channel: Channel[WorkerMessage] = Channel(ours, WorkerMessage)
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
                nursery.start_soon(_kill_if_silent, worker, process)
                while (word := await worker.channel.receive()) is not None:
                    self._handle_message(worker, word, nursery)
                nursery.cancel_scope.cancel()
        finally:
            self._workers.remove(worker)
            worker.is_gone = True
            worker.on_message()
            self._remember(worker.report)
            worker.channel.close()
            await reap(process)
        return process.returncode

    def _begin_with(self, worker: Worker, place: int, ports: list[list[socket.socket]]) -> None:
        worker.channel.send(msgspec.structs.replace(self._begin, place=place, workers=self._count_wanted))
        self._send_routes(worker)
        self._send_certificates(worker)
        for proof in self.acme_challenges.all():
            worker.channel.send(AddChallenge(proof=proof))
        sockets = [one.dup() for one in itertools.chain(*ports)]
        worker.channel.send(Serve(plain=len(ports[0]), secure=len(ports[1])), *sockets)

    def _handle_message(self, worker: Worker, word: WorkerMessage, nursery: trio.Nursery) -> None:
        """Handle a message from a worker."""
        match word:
            case RoutesApplied():
                worker.taken = word.number
            case Drained():
                worker.drained[word.number] = word.cut_off
            case ConnectionsFinished():
                worker.has_finished_connections = True
            case Report():
                worker.report, worker.serves = word, True
                if self._tracer is not None:
                    for one in word.spans:
                        self._tracer.add(one.span())
            case Dial():
                nursery.start_soon(self._dial_for, worker, word.number, word.target)
            case Confirm():
                nursery.start_soon(self._confirm_for, worker, word)
            case ForGate():
                self._traffic.pass_to_gate(word, worker.channel.take_sockets(1 if word.target is None else 2))
            case PassedOn():
                (connected,) = worker.channel.take_sockets(1)
                connected.setblocking(False)
                if word.is_secure:
                    connected = SecureSocket(fileno=connected.detach())
                self._take_over(connected, word.peer, word.received)
        worker.on_message()

    def _take_over(self, connected: socket.socket, peer: str, received: bytes) -> None:
        """Serve a client passed on by a worker, within the connection limits."""
        if self._count() >= self.limits.connections_max:
            self._evict_idle()
        if self._count() >= self.limits.connections_max:
            self._traffic.counters.turned_away += 1
            reset_socket(connected)
            return
        if isinstance(connected, SecureSocket):
            self._callers.add(connected)  # the worker still holds and counts the client
        elif not self._within_client_limit(connected, peer):
            return
        self._wakeup.set()
        self._fast_path.adopt(connected, peer, received)

    async def _dial_for(self, worker: Worker, number: int, target: Target) -> None:
        """Connect to a remote replica on behalf of a worker."""
        try:
            stream = await self._reach(target)
        except OSError as error:
            worker.channel.send(Dialed(number=number, reason=str(error) or type(error).__name__))
        else:
            worker.channel.send(Dialed(number=number), bare_socket(stream))

    async def _confirm_for(self, worker: Worker, asked: Confirm) -> None:
        """Confirm writes on behalf of a worker, and give it a permit if there is one; never raises."""
        is_stored = await self._traffic.confirmations.try_to_confirm(asked.hold)
        worker.channel.send(Confirmed(number=asked.number, is_stored=is_stored))

        issued = self._issue_permit(asked.hold, worker) if is_stored else None
        if issued is not None:
            permit, token = issued
            worker.channel.send(Grant(permit=msgspec.msgpack.encode(permit)), token)

    def _remember(self, report: Report) -> None:
        """Keep a dead worker's counters, so that the totals never decrease."""
        gauges = dict.fromkeys(("in_flight", "waiting", "connections", "upstream_idle"), 0)
        self._past = Report(
            stats=_sum_stats([self._past.stats, msgspec.structs.replace(report.stats, **gauges)]),
            services=_sum_services([self._past.services, report.services]),
            queues={},
            left_out=(),
        )


def _is_left_running(worker: Worker) -> bool:
    """Return whether a reload need not wait for `worker`, which has only long-lived connections or never served."""
    return worker.has_finished_connections or not worker.serves


async def _kill_if_silent(worker: Worker, process: trio.Process) -> None:
    """Kill a worker that stops reporting, because it would block drains."""
    heard, silent = 0, 0
    while silent < _SILENCE_CHECKS:  # count checks, not time, which also passes while the host is frozen
        await trio.sleep(SILENT_S / _SILENCE_CHECKS)
        heard, silent = worker.message_count, silent + 1 if worker.message_count == heard else 0
    _log.error("killing unresponsive proxy worker", process=process.pid)
    process.kill()


def _duplicate(listener: trio.SocketListener) -> socket.socket:
    """Duplicate a listener. It must stay non-blocking, because duplicates share that flag with the workers."""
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
