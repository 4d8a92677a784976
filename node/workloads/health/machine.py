"""State machine that turns probe results into health transitions for one run of an instance. No I/O."""

import enum
import math
from typing import Final

import msgspec

from orca.model.spec.service import ProbeSpec, TcpCheck
from orca.model.units import Instant
from orca.timing.backoff import Backoff

FIRST_RETRY_S: Final = 0.05
"""Delay after the first failed quick probe; doubles up to the interval."""
EXPLAIN_AFTER_S: Final = 1.0
"""An instance that is not ready after this long reports why, since a user may be waiting."""
PATIENCE_S_MAX: Final = 60.0
"""Unlike Docker, Orca sends no traffic before a check has passed, so it does not wait out an interval of hours."""
PORT_PROBE: Final = ProbeSpec(check=TcpCheck(), interval_s=0.5)
"""The schedule of a `PortWait`."""
_NEVER: Final = Instant(float("inf"))
_ROUNDING_S: Final = 1e-6


class ProbeKind(enum.Enum):
    """The purpose of a probe."""

    STARTUP = "startup"
    READINESS = "readiness"
    LIVENESS = "liveness"
    PORT = "port"


class PortWait(msgspec.Struct, frozen=True, kw_only=True):
    """Ports that must accept a connection before the instance is first ready: all if `needs_all`, otherwise any.

    After `patience_s` it is ready without them. They are never checked again, so load cannot take an instance out.

    For the first `accept_wait_s`, the program itself must take the connection, not only the kernel: gunicorn opens its
    port before it loads an app that may fail. That shows at once if it closes the connection or writes. After that
    time it is enough that the kernel has no connection waiting for the program.
    """

    ports: tuple[int, ...]
    needs_all: bool = True
    patience_s: float = math.inf
    accept_wait_s: float = 0.0


class StartPeriod(msgspec.Struct, frozen=True, kw_only=True):
    """Until the first success, readiness failures within `length_s` do not count, and repeat within `interval_s`.

    If it `is_patient`, no probe comes before Docker would run it, unless that is more than `PATIENCE_S_MAX` away.
    """

    length_s: float
    interval_s: float
    is_patient: bool = False


class StillStarting(msgspec.Struct, frozen=True, kw_only=True):
    """The instance has a start period and no verdict yet. `reason` is the last probe's message."""

    reason: str


class BecameReady(msgspec.Struct, frozen=True, kw_only=True):
    """The instance may receive traffic."""


class BecameUnready(msgspec.Struct, frozen=True, kw_only=True):
    """The instance must not receive traffic. `reason` is the last probe's message.

    `is_unhealthy`: this is the verdict of a Docker health check.
    """

    reason: str
    is_unhealthy: bool = False


class LivenessFailed(msgspec.Struct, frozen=True, kw_only=True):
    """The instance must be restarted; probing stops."""

    reason: str


class StartupFailed(msgspec.Struct, frozen=True, kw_only=True):
    """The instance failed to start and must be restarted; probing stops."""

    reason: str


type HealthTransition = StillStarting | BecameReady | BecameUnready | LivenessFailed | StartupFailed


class ProbeState:
    """The schedule and consecutive result counts of one probe.

    `is_passing` is None until the first verdict. An `is_quick` probe retries quickly until its first success.
    """

    def __init__(self, spec: ProbeSpec, *, is_quick: bool, start_period: StartPeriod | None = None) -> None:
        self.spec = spec
        self._start_period = start_period or StartPeriod(length_s=0.0, interval_s=spec.interval_s)
        self._start_period_ends_at: Instant = _NEVER
        self.is_passing: bool | None = None
        self.next_at: Instant = _NEVER
        self.is_in_flight = False
        self._sent_at: Instant = _NEVER
        self._is_quick = is_quick
        self._retry_s = 0.0
        self._successes = 0
        self._failures = 0
        self._failure_counts_from: Instant = _NEVER

    def begin(self, now: Instant) -> None:
        """Schedule the first probe after `initial_delay_s`, or at least one interval unless it is quick."""
        first_s = self.spec.initial_delay_s if self._is_quick else max(self.spec.initial_delay_s, self.spec.interval_s)
        self.next_at = Instant(now + first_s)
        # A quick probe may run long before the workload can respond, so failures count only from the end of the first
        # interval.
        self._start_period_ends_at = Instant(now + self._start_period.length_s)
        self._failure_counts_from = max(Instant(self.next_at + self.spec.interval_s), self._start_period_ends_at)
        if self._start_period.is_patient:
            self.next_at = self._next_at(now)

    def end(self) -> None:
        """Stop probing."""
        self.next_at = _NEVER
        self.is_in_flight = False

    def mark_in_flight(self, now: Instant) -> None:
        """Mark a probe as in flight."""
        self.is_in_flight = True
        self._sent_at = now

    def record_result(self, *, ok: bool, now: Instant) -> bool | None:
        """Count a result. Return the new verdict if it changed, else None."""
        self.is_in_flight = False
        if ok:
            self._successes += 1
            self._failures = 0
        else:
            self._successes = 0
            if not self._is_quick or self._sent_at >= self._failure_counts_from - _ROUNDING_S:
                self._failures += 1
                self._failure_counts_from = Instant(self._sent_at + self.spec.interval_s)
        before = self.is_passing
        if ok and self._successes >= self.spec.success_threshold:
            self.is_passing = True
            self._is_quick = False
        elif not ok and self._failures >= self.spec.failure_threshold:
            self.is_passing = False
        self.next_at = self._next_at(now)
        return self.is_passing if self.is_passing is not before else None

    def _next_at(self, now: Instant) -> Instant:
        if not self._is_quick:
            return Instant(max(now, self._sent_at + self.spec.interval_s))
        longest_s = self._start_period.interval_s if now < self._start_period_ends_at else self.spec.interval_s
        if self._start_period.is_patient:
            return Instant(now + min(longest_s, PATIENCE_S_MAX))
        self._retry_s = Backoff(first_s=FIRST_RETRY_S, max_s=longest_s).after_s(self._retry_s)
        quick_at = Instant(now + self._retry_s)
        # Run the probe that counts on time, not up to an interval late.
        return self._failure_counts_from if now < self._failure_counts_from < quick_at else quick_at

    def check_invariants(self) -> None:
        """Raise AssertionError if the counts are inconsistent."""
        assert self._successes >= 0, "negative successes"
        assert self._failures >= 0, "negative failures"
        assert not (self._successes and self._failures), "both consecutive successes and failures"
        if self.is_passing is None:
            assert self._successes < self.spec.success_threshold, "success threshold reached without a verdict"


class HealthMonitor:
    """The health of one run of an instance that started at `started_at`.

    Call `on_started` first. Then `deadline` gives the time to call `due`, `due` returns the probes to run, and each
    result must be passed to `on_result`.

    Liveness waits for the first readiness, but at most `boot_s`. A `start_period`, even of zero length, makes readiness
    a Docker health check: the instance is starting until the first verdict, and then healthy or unhealthy. A
    `port_wait` is probed last, once the other probes would make the instance ready.
    """

    def __init__(
        self,
        startup: ProbeSpec | None,
        readiness: ProbeSpec | None,
        liveness: ProbeSpec | None,
        started_at: Instant,
        boot_s: float = 0.0,
        start_period: StartPeriod | None = None,
        port_wait: PortWait | None = None,
    ) -> None:
        self._port_wait = port_wait
        self._is_docker_check = start_period is not None
        self._boot_ends_at = Instant(started_at + boot_s)
        self.is_ready = False
        self.has_failed = False
        self.reason = ""
        self._explained = ""
        self._was_ever_ready = False
        self._started_at = started_at
        self._has_begun = False
        self._probes: dict[ProbeKind, ProbeState] = {}
        if startup is not None:
            self._probes[ProbeKind.STARTUP] = ProbeState(startup, is_quick=True)
        if readiness is not None:
            self._probes[ProbeKind.READINESS] = ProbeState(readiness, is_quick=True, start_period=start_period)
        if liveness is not None:
            self._probes[ProbeKind.LIVENESS] = ProbeState(liveness, is_quick=False)

    def on_started(self) -> list[HealthTransition]:
        """Start monitoring. An instance without startup and readiness probes is ready immediately."""
        assert not self._has_begun, "a monitor starts only once"
        self._has_begun = True
        startup = self._probes.get(ProbeKind.STARTUP)
        if startup is None:
            return self._pass_startup(self._started_at)
        startup.begin(self._started_at)
        return []

    def due(self, now: Instant) -> tuple[ProbeKind, ...]:
        """Return the probes to run now; each is in flight until its `on_result`."""
        kinds = tuple(kind for kind, probe in self._probes.items() if not probe.is_in_flight and probe.next_at <= now)
        for kind in kinds:
            self._probes[kind].mark_in_flight(now)
        return kinds

    def deadline(self) -> Instant:
        """Return when the next probe is due; infinite if all are in flight or finished."""
        return min((probe.next_at for probe in self._probes.values() if not probe.is_in_flight), default=_NEVER)

    def is_over(self) -> bool:
        """Return whether no probe is scheduled or in flight."""
        return self._has_begun and all(
            not probe.is_in_flight and probe.next_at == _NEVER for probe in self._probes.values()
        )

    def on_result(self, kind: ProbeKind, ok: bool, detail: str, now: Instant) -> list[HealthTransition]:
        """Count a probe result and return the resulting transitions.

        A result that arrives after the instance has failed is ignored.
        """
        probe = self._probes.get(kind)
        if probe is None or not probe.is_in_flight:
            return []
        changed = probe.record_result(ok=ok, now=now)
        if not ok:
            self.reason = detail
        if kind is ProbeKind.PORT:
            return self._on_port_result(ok, now)
        if changed is None:
            return []
        match kind:
            case ProbeKind.STARTUP:
                return self._pass_startup(now) if changed else self._fail(StartupFailed(reason=detail))
            case ProbeKind.READINESS:
                if changed:
                    return self._become_ready(now)
                self._probes.pop(ProbeKind.PORT, None)
                was_ready, self.is_ready = self.is_ready, False
                is_news = was_ready or self._is_docker_check
                return [BecameUnready(reason=detail, is_unhealthy=self._is_docker_check)] if is_news else []
            case ProbeKind.LIVENESS:
                return [] if changed else self._fail(LivenessFailed(reason=detail))

    def explain(self, now: Instant) -> list[HealthTransition]:
        """Report why the instance is not ready yet, once per reason; the verdict may be minutes away."""
        is_early = now - self._started_at < EXPLAIN_AFTER_S
        if is_early or self._was_ever_ready or self.has_failed or self.reason == self._explained:
            return []
        self._explained = self.reason
        if self._is_docker_check and ProbeKind.PORT not in self._probes:
            return [StillStarting(reason=self.reason)] if self._probes[ProbeKind.READINESS].is_passing is None else []
        return [BecameUnready(reason=self.reason)]

    def _pass_startup(self, now: Instant) -> list[HealthTransition]:
        startup = self._probes.get(ProbeKind.STARTUP)
        if startup is not None:
            startup.end()
        self._begin(ProbeKind.READINESS, now)
        self._begin(ProbeKind.LIVENESS, self._boot_ends_at if self._is_booting(now) else now)
        if ProbeKind.READINESS in self._probes:
            return [StillStarting(reason="")] if self._is_docker_check else []
        return self._become_ready(now)

    def _become_ready(self, now: Instant) -> list[HealthTransition]:
        if self._port_wait is not None:
            self._probes[ProbeKind.PORT] = ProbeState(PORT_PROBE, is_quick=True)
            self._begin(ProbeKind.PORT, now)
            return []
        if not self._was_ever_ready and self._is_booting(now):
            self._begin(ProbeKind.LIVENESS, now)
        self.is_ready = self._was_ever_ready = True
        return [BecameReady()]

    def _on_port_result(self, ok: bool, now: Instant) -> list[HealthTransition]:
        assert self._port_wait is not None, "a port was probed without a port_wait"
        if not ok and now - self._started_at < self._port_wait.patience_s:
            return []
        self._port_wait = None
        del self._probes[ProbeKind.PORT]
        return self._become_ready(now)

    def _is_booting(self, now: Instant) -> bool:
        """Return whether the instance has a readiness probe and is still within its boot period."""
        return ProbeKind.READINESS in self._probes and now < self._boot_ends_at

    def _begin(self, kind: ProbeKind, at: Instant) -> None:
        if kind in self._probes:
            self._probes[kind].begin(at)

    def _fail(self, transition: StartupFailed | LivenessFailed) -> list[HealthTransition]:
        self.has_failed = True
        for probe in self._probes.values():
            probe.end()
        was_ready, self.is_ready = self.is_ready, False
        return [BecameUnready(reason=transition.reason), transition] if was_ready else [transition]

    def check_invariants(self) -> None:
        """Raise AssertionError if the state is inconsistent."""
        for probe in self._probes.values():
            probe.check_invariants()
        if self.has_failed:
            assert self.is_over(), "a failed monitor is still probing"
            assert not self.is_ready, "a failed instance counts as ready"
        startup = self._probes.get(ProbeKind.STARTUP)
        if startup is not None and startup.is_passing is not True:
            assert not self.is_ready, "ready before startup passed"
            for kind, probe in self._probes.items():
                assert kind is ProbeKind.STARTUP or probe.next_at == _NEVER, f"{kind} ran before startup passed"
