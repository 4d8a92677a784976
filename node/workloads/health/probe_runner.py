"""Run HTTP, TCP and exec probes, with one task per watched allocation."""

import errno
import math
import os
import re
import typing
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, assert_never

import msgspec
import structlog
import trio

from node.core.network.replica_connection import connect_to_replica
from node.core.secrets.redaction import Redact
from node.core.tasks.wakeup import Wakeup
from node.runtime.interface import ExecRequest, ExecSession, Runtime
from node.runtime.pause_lock import PauseLock
from node.workloads.health.host_header import LOCALHOST, HostHeaders, may_reject_host
from node.workloads.health.machine import EXPLAIN_AFTER_S, PORT_PROBE, HealthMonitor, HealthTransition, ProbeKind
from node.workloads.health.probe_selection import ProbeSet
from orca.errors import OrcaError, PeerProtocolError
from orca.http import CutOffError, HttpConnection
from orca.model.ids import AllocationId
from orca.model.replicas.allocation import Endpoint
from orca.model.replicas.listener import Listener, listeners_note
from orca.model.spec.service import ExecCheck, HealthCheck, HttpCheck, ProbeSpec, Protocol, TcpCheck
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.health")

_OUTPUT_BYTES_MAX: Final = 4096
_DETAIL_CHARACTERS_MAX: Final = 200
_CONCURRENT_PROBES_MAX: Final = 64
_EXEC_START_S: Final = 30.0
"""Time that a runtime may take to start a probe's process and report its exit code."""
_QUICK_EXEC_S: Final = 0.25
"""Most probes have finished by then, which saves asking whether they have started."""
_ACCEPT_S: Final = 0.5
_BACKLOG_LOOKUP_S: Final = 10.0
_FIND_RETRY_S: Final = 1.0


class CheckResult(msgspec.Struct, frozen=True, kw_only=True):
    """A probe result. `detail` describes it ("HTTP 503 from :8080/healthz")."""

    ok: bool
    detail: str


class AcceptCheck(TcpCheck, frozen=True):
    """Passes if the program reacts to a connection that ends without a request. No spec has this check."""


class _Rejected(CheckResult, frozen=True, kw_only=True):
    """An HTTP failure that the Host header may have caused."""


class _Refused(CheckResult, frozen=True, kw_only=True):
    """Nothing listens on the probed port."""


class _ResultWithOutput(CheckResult, frozen=True, kw_only=True):
    """A result that quotes the instance's output, which may contain secrets."""

    words: str


class ExecOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a command inside an instance. `output` is the tail of its output."""

    exit_code: int
    output: str = ""


type ExecCall = Callable[[tuple[str, ...]], Awaitable[ExecOutcome]]
"""Runs a command inside one instance; may raise OrcaError."""
type Redactor = Callable[[], Awaitable[Redact]]
"""Returns the redaction function of one instance; never raises."""
type FindListeners = Callable[[], Awaitable[tuple[Listener, ...] | None]]
"""Returns the listening sockets of one instance, if they are known; may raise OrcaError."""
type FindProbes = Callable[[], Awaitable[ProbeSet]]
"""Returns the probes of one instance; may raise OrcaError, and is then called again."""
type PublishHealth = Callable[[AllocationId, HealthTransition], None]
"""Receives one transition; must not block or raise."""


@typing.runtime_checkable
class _StartsLater(typing.Protocol):
    """An exec session that exists before its process does."""

    async def wait_started(self) -> None: ...


class _RuntimeExec:
    """Runs commands in one instance.

    As in Docker, the timeout counts from the start of the process. On a busy host, starting many probes at once takes
    longer than their timeout; if that counted, they would all fail, retry together and keep the host busy.
    """

    def __init__(self, runtime: Runtime, allocation: AllocationId) -> None:
        self._runtime = runtime
        self._allocation = allocation

    async def __call__(self, command: tuple[str, ...], timeout_s: float = math.inf) -> ExecOutcome:
        """Raises trio.TooSlowError after `timeout_s`."""
        text: str | OrcaError | None = None
        async with self._runtime.exec(self._allocation, ExecRequest(command=command)) as session:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_cancel_after_start, session, timeout_s, nursery.cancel_scope)
                try:
                    text = await _read_output(session)
                except OrcaError as error:
                    text = error
                nursery.cancel_scope.cancel()
            if isinstance(text, str):
                return ExecOutcome(exit_code=await session.exit_code(), output=text)
        raise text or trio.TooSlowError


async def _cancel_after_start(session: ExecSession, timeout_s: float, scope: trio.CancelScope) -> None:
    if isinstance(session, _StartsLater):
        await trio.sleep(_QUICK_EXEC_S)
        await session.wait_started()
    scope.deadline = trio.current_time() + timeout_s


async def _read_output(session: ExecSession) -> str:
    output, is_cut = bytearray(), False
    while (received := await session.receive()) is not None:
        output += received[1]
        is_cut |= len(output) > _OUTPUT_BYTES_MAX
        del output[:-_OUTPUT_BYTES_MAX]
    text = output.decode("utf-8", "replace")
    return re.sub(r"^\S+", "", text) if is_cut else text  # a truncated secret would escape redaction


def exec_through(runtime: Runtime, allocation: AllocationId) -> ExecCall:
    """Return an `ExecCall` that runs commands in `allocation` through `runtime`."""
    return _RuntimeExec(runtime, allocation)


async def run_check(  # noqa: PLR0913 - one parameter per way to reach the instance
    check: HealthCheck,
    *,
    endpoints: Sequence[Endpoint],
    main_port: int | None,
    timeout_s: float,
    exec_: ExecCall | None,
    redactor: Redactor | None = None,
    listeners: FindListeners | None = None,
    hosts: HostHeaders | None = None,
) -> CheckResult:
    """Run one check, with `timeout_s` for each of `hosts`. Never raises: every failure becomes a result."""
    attempt = partial(_attempt, endpoints=endpoints, main_port=main_port, timeout_s=timeout_s, exec_=exec_)
    if isinstance(check, HttpCheck) and check.host is None:
        result = await _try_hosts(check, hosts or HostHeaders(), attempt)
    else:
        result = await attempt(check)
    if isinstance(result, _Refused):
        return CheckResult(ok=False, detail=result.detail + await _describe_listeners(listeners, timeout_s))
    if not isinstance(result, _ResultWithOutput):
        return result
    # Redact before truncating, and before the text is gossiped or stored in an event.
    words = result.words if redactor is None else (await redactor())(result.words)
    return CheckResult(ok=result.ok, detail=f"{result.detail}: {words[:_DETAIL_CHARACTERS_MAX]}")


async def _try_hosts(
    check: HttpCheck, hosts: HostHeaders, attempt: Callable[[HealthCheck], Awaitable[CheckResult]]
) -> CheckResult:
    candidates = hosts.candidates
    for host in candidates:
        result = await attempt(msgspec.structs.replace(check, host=host))
        if not isinstance(result, _Rejected):
            hosts.on_accepted(host, has_passed=result.ok)
            return result
    detail = result.detail
    if detail.startswith(("HTTP 400 ", "HTTP 403 ", "HTTP 421 ")):
        detail += f" with the Host header {' or '.join(candidates)}; set health.host if it needs another"
    return CheckResult(ok=False, detail=detail)


async def _describe_listeners(listeners: FindListeners | None, timeout_s: float) -> str:
    """Say where the instance listens instead. A rollback removes it, so this cannot be looked up later."""
    if listeners is not None:
        with trio.move_on_after(timeout_s), suppress(OrcaError):
            found = await listeners()
            return listeners_note(found) if found else ""
    return ""


async def _has_backlog(listeners: FindListeners | None, port: int) -> bool:
    """Return whether the kernel shows that the program leaves a connection that was just made unaccepted."""
    if listeners is None:
        return False
    await trio.sleep(_ACCEPT_S)
    with trio.move_on_after(_BACKLOG_LOOKUP_S), suppress(OrcaError):
        return any(listener.port == port and listener.has_backlog for listener in await listeners() or ())
    return True  # the engine is slow or down, so the next probe asks again


async def _attempt(
    check: HealthCheck, endpoints: Sequence[Endpoint], main_port: int | None, timeout_s: float, exec_: ExecCall | None
) -> CheckResult:
    subject = _subject(check, main_port)
    limit_s = timeout_s
    if isinstance(check, ExecCheck) and isinstance(exec_, _RuntimeExec):
        exec_, limit_s = partial(exec_, timeout_s=timeout_s), timeout_s + _EXEC_START_S
    try:
        with trio.fail_after(limit_s):
            return await _check(check, endpoints, main_port, exec_)
    except trio.TooSlowError:
        detail = f"{subject} did not respond within {timeout_s:g} s"
    except OSError as error:
        detail = f"{subject}: {_describe_os_error(error)}"
        if detail.endswith(os.strerror(errno.ECONNREFUSED)):
            return _Refused(ok=False, detail=detail)
    except trio.BrokenResourceError:  # as nginx does for an unknown Host with `return 444`
        return _Rejected(ok=False, detail=f"{subject} closed the connection")
    except OrcaError as error:
        detail = error.message
    except Exception as error:  # noqa: BLE001 - a failing probe must not stop the monitoring
        detail = f"{subject} failed: {type(error).__name__}: {error}"
    return CheckResult(ok=False, detail=detail)


async def _check(
    check: HealthCheck, endpoints: Sequence[Endpoint], main_port: int | None, exec_: ExecCall | None
) -> CheckResult:
    match check:
        case HttpCheck():
            return await _check_http(check, endpoints, main_port)
        case TcpCheck():
            return await _check_tcp(check, endpoints, main_port)
        case ExecCheck():
            return await _check_exec(check, exec_)
        case _:
            assert_never(check)


def _subject(check: HealthCheck, main_port: int | None) -> str:
    match check:
        case HttpCheck(path=path, port=port):
            return f"GET :{port or main_port}{path}"
        case TcpCheck(port=port):
            return f"port {port or main_port}"
        case ExecCheck(command=command):
            return " ".join(command)[:_DETAIL_CHARACTERS_MAX]
        case _:
            assert_never(check)


def _describe_os_error(error: OSError) -> str:
    return os.strerror(error.errno) if error.errno else str(error)


def _find(endpoints: Sequence[Endpoint], port: int | None) -> Endpoint | None:
    return next((one for one in endpoints if one.port == port and one.protocol is Protocol.TCP), None)


def _no_endpoint(port: int | None) -> CheckResult:
    if port is None:
        return CheckResult(ok=False, detail="neither the check nor the service specifies a port")
    return CheckResult(ok=False, detail=f"port {port} of the instance cannot be reached from its node")


async def _check_tcp(check: TcpCheck, endpoints: Sequence[Endpoint], main_port: int | None) -> CheckResult:
    port = check.port or main_port
    endpoint = _find(endpoints, port)
    if endpoint is None:
        return _no_endpoint(port)
    stream = await connect_to_replica(endpoint.host, endpoint.host_port)
    with stream.socket:
        if isinstance(check, AcceptCheck):
            await stream.send_eof()
            await stream.receive_some(1)  # the kernel resets a connection that the program never took
    return CheckResult(ok=True, detail=f"port {port} accepts connections")


async def _check_http(check: HttpCheck, endpoints: Sequence[Endpoint], main_port: int | None) -> CheckResult:
    port = check.port or main_port
    endpoint = _find(endpoints, port)
    if endpoint is None:
        return _no_endpoint(port)
    host = ("Host", check.host or LOCALHOST)
    headers = (host, ("User-Agent", "orca-health"), ("Accept", "*/*"), ("Connection", "close"))
    subject = _subject(check, main_port)
    async with HttpConnection(await connect_to_replica(endpoint.host, endpoint.host_port)) as connection:
        try:
            status = (await connection.send("GET", check.path, headers)).status
        except ValueError as error:
            return CheckResult(ok=False, detail=f"{subject} is not a valid request: {error}")
        except (PeerProtocolError, CutOffError) as error:
            return _ResultWithOutput(ok=False, detail=f"{subject} sent an invalid HTTP response", words=str(error))
    outcome = _Rejected if may_reject_host(status) else CheckResult
    return outcome(ok=200 <= status <= 399, detail=f"HTTP {status} from :{port}{check.path}")


async def _check_exec(check: ExecCheck, exec_: ExecCall | None) -> CheckResult:
    if exec_ is None:
        return CheckResult(ok=False, detail="this runtime cannot run commands inside an instance")
    outcome = await exec_(check.command)
    if outcome.exit_code == 0:
        return CheckResult(ok=True, detail="exit code 0")
    lines = outcome.output.strip().splitlines()
    detail = f"exit code {outcome.exit_code}"
    return (
        _ResultWithOutput(ok=False, detail=detail, words=lines[-1]) if lines else CheckResult(ok=False, detail=detail)
    )


class _Watch(msgspec.Struct, frozen=True, kw_only=True):
    """The probe configuration of one allocation."""

    allocation: AllocationId
    probes: ProbeSet | FindProbes
    endpoints: Callable[[], Sequence[Endpoint]]
    main_port: int | None
    exec_: ExecCall | None
    publish: PublishHealth
    redactor: Redactor | None
    listeners: FindListeners | None
    started_at: Instant
    scope: trio.CancelScope
    hosts: dict[HealthCheck, HostHeaders] = {}


class HealthDriver:
    """Probes allocations. `start` and `stop` do not block; transitions are delivered through `publish`."""

    def __init__(self, clock: Clock, pause_lock: PauseLock | None = None) -> None:
        self._clock = clock
        self._pause_lock = pause_lock or PauseLock()
        self._nursery: trio.Nursery | None = None
        self._watches: dict[AllocationId, _Watch] = {}
        self._limiter = trio.CapacityLimiter(_CONCURRENT_PROBES_MAX)
        self.counts = Counter[tuple[str, ...]]()
        """Probes by kind and result."""

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Host the probe tasks until cancelled."""
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                task_status.started()
                await trio.sleep_forever()
        finally:
            self._nursery = None
            self._watches.clear()

    def start(  # noqa: PLR0913 - one parameter per way to reach the instance
        self,
        allocation: AllocationId,
        probes: ProbeSet | FindProbes,
        *,
        endpoints: Callable[[], Sequence[Endpoint]],
        main_port: int | None,
        exec_: ExecCall | None,
        publish: PublishHealth,
        redactor: Redactor | None = None,
        listeners: FindListeners | None = None,
    ) -> None:
        """Start probing a new run of `allocation`, replacing any earlier watch.

        `endpoints` is called before every probe. Nothing is published before `start` returns. Requires `run`.
        """
        assert self._nursery is not None, "HealthDriver.start needs a running driver"
        self.stop(allocation)
        watch = _Watch(
            allocation=allocation,
            probes=probes,
            endpoints=endpoints,
            main_port=main_port,
            exec_=exec_,
            publish=publish,
            redactor=redactor,
            listeners=listeners,
            started_at=self._clock.now(),
            scope=trio.CancelScope(),
        )
        self._watches[allocation] = watch
        self._nursery.start_soon(self._watch, watch, name=f"health of {allocation}")

    def stop(self, allocation: AllocationId) -> None:
        """Stop probing `allocation`; nothing more is published for it."""
        watch = self._watches.pop(allocation, None)
        if watch is not None:
            watch.scope.cancel()

    def watched(self) -> tuple[AllocationId, ...]:
        """Return the watched allocations in start order. A failed instance stays until `stop`."""
        return tuple(self._watches)

    async def _watch(self, watch: _Watch) -> None:
        with watch.scope:
            probes = await self._find_probes(watch)
            monitor = HealthMonitor(
                probes.startup,
                probes.readiness,
                probes.liveness,
                self._clock.now(),
                probes.boot_s,
                probes.start_period,
                probes.port_wait,
            )
            self._publish(watch, monitor.on_started())
            answered = Wakeup()
            async with trio.open_nursery() as nursery:
                while not monitor.is_over():
                    heard = answered.count
                    for kind in monitor.due(self._clock.now()):
                        nursery.start_soon(self._probe, watch, monitor, kind, probes, answered)
                    await answered.wait(heard, monitor.deadline() - self._clock.now())

    async def _find_probes(self, watch: _Watch) -> ProbeSet:
        if isinstance(watch.probes, ProbeSet):
            return watch.probes
        while True:
            try:
                return await watch.probes()
            except OrcaError as error:
                _log.debug(
                    "cannot read the image's health check yet", allocation=watch.allocation, reason=error.message
                )
            await trio.sleep(_FIND_RETRY_S)

    async def _probe(
        self, watch: _Watch, monitor: HealthMonitor, kind: ProbeKind, probes: ProbeSet, answered: Wakeup
    ) -> None:
        while True:
            await self._pause_lock.wait(watch.allocation)
            pauses = self._pause_lock.pauses
            async with self._limiter:
                result = await self._run_probe(watch, kind, probes)
            if result.ok or self._pause_lock.pauses == pauses:  # otherwise a pause may have made it fail
                break
        self.counts[kind.value, "passed" if result.ok else "failed"] += 1
        now = self._clock.now()
        self._publish(watch, monitor.on_result(kind, result.ok, result.detail, now) or monitor.explain(now))
        answered.notify()

    async def _run_probe(self, watch: _Watch, kind: ProbeKind, probes: ProbeSet) -> CheckResult:
        spec = _spec_of(probes, kind)
        run = partial(
            run_check,
            endpoints=watch.endpoints(),
            main_port=watch.main_port,
            timeout_s=spec.timeout_s,
            exec_=watch.exec_,
            redactor=watch.redactor,
            listeners=watch.listeners if self._clock.now() - watch.started_at >= EXPLAIN_AFTER_S else None,
        )
        if kind is not ProbeKind.PORT or probes.port_wait is None:
            return await run(spec.check, hosts=watch.hosts.setdefault(spec.check, HostHeaders(probes.domains)))
        is_early = self._clock.now() - watch.started_at < probes.port_wait.accept_wait_s
        for port in probes.port_wait.ports:
            result = await run(AcceptCheck(port=port) if is_early else TcpCheck(port=port))
            if (
                result.ok
                and probes.port_wait.accept_wait_s
                and not is_early
                and await _has_backlog(watch.listeners, port)
            ):
                result = CheckResult(ok=False, detail=f"port {port} is open, but the program accepts no connections")
            is_decided = not result.ok if probes.port_wait.needs_all else result.ok
            if is_decided:
                break
        return result

    def _publish(self, watch: _Watch, transitions: Sequence[HealthTransition]) -> None:
        for transition in transitions:
            if self._watches.get(watch.allocation) is watch:
                watch.publish(watch.allocation, transition)


def _spec_of(probes: ProbeSet, kind: ProbeKind) -> ProbeSpec:
    match kind:
        case ProbeKind.STARTUP:
            spec = probes.startup
        case ProbeKind.READINESS:
            spec = probes.readiness
        case ProbeKind.LIVENESS:
            spec = probes.liveness
        case ProbeKind.PORT:
            spec = PORT_PROBE
        case _:
            assert_never(kind)
    assert spec is not None, f"{kind} is due but has no probe"
    return spec
