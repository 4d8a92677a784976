"""Causes that Orca observes itself: start errors, OOM kills, health checks, sockets and limits. No I/O."""

import re
from collections import Counter
from typing import Final

from node.alerts.diagnosis.evidence import recent_secrets, suspect_revision
from node.alerts.diagnosis.observations import STARVED_RULES, Observation
from node.alerts.possible_causes import exit_code_causes, start_error_causes
from node.core.event_identity import OOM_KILL, failure_reason, is_out_of_memory
from orca.model.alert import AlertRule, CauseKind, PossibleCause
from orca.model.event import EventKind, NodeEvent
from orca.model.units import format_bytes, format_cpu

WORKED_MS: Final = 20_000
_OF_PARSER: Final = re.compile(r"(?i)(?<!config)pars|decode|unexpected token")
_NEAR: Final = 0.9
_REFUSED: Final = re.compile(r"(?:port |GET :)(\d+)\S*: Connection refused")
_REJECTED: Final = re.compile(r"HTTP (40[0-5]) from :\d+(\S*?);?(?:\s|$)")
_INVALID: Final = re.compile(r"(?i)invalid|unknown|not a valid|could not convert|cannot parse|ValueError")
_NO_COMMAND: Final = re.compile(r"exit code 12[67]\b|executable file not found")


def start_causes(seen: Observation) -> list[PossibleCause]:
    """Return the causes that are certain, because the program never ran or the kernel killed it."""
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
        return [PossibleCause(cause=cause, because="it was OOM-killed", command=command, kind=CauseKind.OUT_OF_MEMORY)]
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


def setting_causes(seen: Observation, line: str) -> list[PossibleCause]:
    """Return the environment variable whose value an unspecific error quotes, as in `invalid literal: '30s'`."""
    return [
        _in_spec(seen, CauseKind.INVALID_CONFIG, f"the value of {key} is invalid", "its log quotes that value")
        for key, value in seen.spec.env.items()
        if value and _INVALID.search(line) and (f"'{value}'" in line or f'"{value}"' in line)
    ][:1]


def input_causes(seen: Observation) -> list[PossibleCause]:
    """Blame the input for a parse error in a process that has long since read its unchanged configuration."""
    has_worked = 0 < seen.ready_ms <= seen.first_logged_ms - WORKED_MS
    is_of_parser = has_worked and any(_OF_PARSER.search(match.sign) for match in seen.lines[0].matches[:1])
    if not is_of_parser or seen.failures or suspect_revision(seen) or recent_secrets(seen):
        return []
    cause, because = "it received data that it cannot parse", "it had worked with the same configuration"
    command = f"orca logs {seen.name} --tail 50"
    return [PossibleCause(cause=cause, because=because, command=command, kind=CauseKind.APPLICATION_ERROR)]


def limit_causes(seen: Observation) -> list[PossibleCause]:
    """Return the limits that a running replica has reached."""
    limits, found = seen.spec.resources, []
    command = f"orca stats {seen.name} --since 1h"
    if limits.pids_max and any(one.processes >= limits.pids_max * _NEAR for one in seen.stats):
        cause = f"it reached its limit of {limits.pids_max} processes"
        found.append(
            PossibleCause(cause=cause, because="it was measured", command=command, kind=CauseKind.PROCESS_LIMIT)
        )
    if (
        (seen.rule is None or seen.rule in STARVED_RULES)
        and limits.cpu_milli
        and any(one.cpu_milli >= limits.cpu_milli * _NEAR for one in seen.stats)
    ):
        cause = f"it is throttled at its CPU limit of {format_cpu(limits.cpu_milli)} cores"
        found.append(PossibleCause(cause=cause, because="it was measured", command=command, kind=CauseKind.CPU_LIMIT))
    return found


def exit_causes(seen: Observation) -> list[PossibleCause]:
    """Return what the exit codes mean, most frequent first."""
    codes = Counter(one.exit_code for one in seen.failures if one.exit_code is not None)
    return exit_code_causes(seen.name, codes)


def _last(seen: Observation, kind: EventKind) -> NodeEvent | None:
    return next((one for one in reversed(seen.failures) if one.kind is kind), None)


def _in_spec(seen: Observation, kind: CauseKind, cause: str, because: str) -> PossibleCause:
    return PossibleCause(cause=cause, because=because, command=f"orca export {seen.name}", kind=kind)
