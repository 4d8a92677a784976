"""Causes that Orca observes itself: start errors, OOM kills, health checks, sockets and limits. No I/O."""

import re
from collections import Counter
from typing import Final

from node.alerts.diagnosis.observations import STARVED_RULES, Observation
from node.alerts.possible_causes import exit_code_causes, observed, start_error_causes
from node.core.monitoring.event_identity import OOM_KILL, failure_reason, is_out_of_memory
from orca.model.alerts.views import AlertRule, CauseKind, PossibleCause
from orca.model.events import EventKind, NodeEvent
from orca.model.units import format_bytes, format_cpu

_NEAR: Final = 0.9
_REFUSED: Final = re.compile(r"(?:port |GET :)(\d+)\S*: Connection refused")
_REJECTED: Final = re.compile(r"HTTP (40[0-5]) from :\d+(\S*?);?(?:\s|$)")
_NO_COMMAND: Final = re.compile(r"exit code 12[67]\b|executable file not found")


def start_causes(seen: Observation) -> list[PossibleCause]:
    """Return the causes that outrank any log line, because the program never ran or the kernel killed it."""
    last = seen.failures[-1] if seen.failures else None
    if last is not None and last.kind is EventKind.ALLOCATION_START_FAILED:
        # Even an unfamiliar error says more than the logs, which are those of other replicas.
        unfamiliar = PossibleCause(
            cause="the runtime reports an error", because="the program never ran", command=f"orca ps {seen.name}"
        )
        return start_error_causes(seen.name, failure_reason(last)) or [unfamiliar]
    exit_ = _last(seen, EventKind.ALLOCATION_EXITED)
    is_child = seen.rule is AlertRule.OUT_OF_MEMORY and any(one.figure == OOM_KILL for one in seen.failures)
    if is_child or (exit_ is not None and is_out_of_memory(exit_)):
        limit = seen.spec.resources.memory_bytes
        cause = (
            "its host ran out of memory" if limit is None else f"it exceeds its memory limit of {format_bytes(limit)}"
        )
        cause += ", and the kernel killed a child process" if is_child else ""
        command = f"orca stats {seen.name} --since 1h"
        return [observed(cause, "it was OOM-killed", command, CauseKind.OUT_OF_MEMORY)]
    return []


def check_causes(seen: Observation) -> list[PossibleCause]:
    """Return the reasons why a running program cannot be reached or fails its health check."""
    check = _last(seen, EventKind.ALLOCATION_UNHEALTHY)
    message = "" if check is None else failure_reason(check)
    if rejected := _REJECTED.search(message):
        cause = f"its health check requests {rejected[2]}, which returns {rejected[1]}"
        return [_in_spec(seen, CauseKind.HEALTH_CHECK, cause, "the program responds, but not to that request")]
    if _NO_COMMAND.search(message):
        return [
            _in_spec(seen, CauseKind.HEALTH_CHECK, "its health check command cannot be run", "it is not in the image")
        ]
    if refused := _REFUSED.search(message):
        return listener_causes(seen, int(refused[1]))
    routed = [one.port or seen.spec.main_port for one in seen.spec.routes if one.redirect is None]
    return [cause for port in routed if port is not None for cause in listener_causes(seen, port)][:1]


def listener_causes(seen: Observation, port: int) -> list[PossibleCause]:
    """Return why connections to `port` are refused, if the container listens elsewhere."""
    on_port = [one for one in seen.listeners if one.port == port]
    because = "its open sockets show it"
    if on_port and all(one.is_loopback for one in on_port):
        cause = f"it listens on {on_port[0]}, which only the container itself can reach"
        return [_in_spec(seen, CauseKind.LOOPBACK_LISTENER, cause, because)]
    if on_port or not seen.listeners:
        return []
    ports = list(dict.fromkeys(one.port for one in seen.listeners))
    routed = {one.port or seen.spec.main_port for one in seen.spec.routes}
    if port not in routed and port != seen.spec.main_port and seen.spec.main_port in ports:
        cause = f"its health check uses port {port}, but it listens on port {seen.spec.main_port}"
        return [_in_spec(seen, CauseKind.HEALTH_CHECK, cause, because)]
    cause = f"it listens on port {' and '.join(map(str, ports))}, but its spec says port {port}"
    return [_in_spec(seen, CauseKind.WRONG_PORT, cause, because)]


def limit_causes(seen: Observation) -> list[PossibleCause]:
    """Return the limits that a running replica has reached."""
    limits, found = seen.spec.resources, []
    command = f"orca stats {seen.name} --since 1h"
    if limits.pids_max and any(one.processes >= limits.pids_max * _NEAR for one in seen.stats):
        cause = f"it reached its limit of {limits.pids_max} processes"
        found.append(observed(cause, "it was measured", command, CauseKind.PROCESS_LIMIT))
    if (
        (seen.rule is None or seen.rule in STARVED_RULES)
        and limits.cpu_milli
        and any(one.cpu_milli >= limits.cpu_milli * _NEAR for one in seen.stats)
    ):
        cause = f"it is throttled at its CPU limit of {format_cpu(limits.cpu_milli)} cores"
        found.append(observed(cause, "it was measured", command, CauseKind.CPU_LIMIT))
    return found


def exit_causes(seen: Observation) -> list[PossibleCause]:
    """Return what the exit codes mean, most frequent first."""
    codes = Counter(one.exit_code for one in seen.failures if one.exit_code is not None)
    return exit_code_causes(seen.name, codes)


def _last(seen: Observation, kind: EventKind) -> NodeEvent | None:
    return next((one for one in reversed(seen.failures) if one.kind is kind), None)


def _in_spec(seen: Observation, kind: CauseKind, cause: str, because: str) -> PossibleCause:
    return observed(cause, because, f"orca export {seen.name}", kind)
