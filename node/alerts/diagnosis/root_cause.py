"""Diagnose a service, following failing dependencies to the service or host in which the incident started. No I/O."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from node.alerts.diagnosis.attribution import SERVER_ERROR, as_seen_by, is_tied, outside_error
from node.alerts.diagnosis.cause_ranking import LogCauses, log_causes
from node.alerts.diagnosis.change_causes import with_changes
from node.alerts.diagnosis.dependency_causes import DependencyCheck
from node.alerts.diagnosis.evidence import start_error
from node.alerts.diagnosis.host_causes import disturbing_fault, exhausted_host, stranding_fault
from node.alerts.diagnosis.host_faults import HostFault
from node.alerts.diagnosis.log_analysis import Line, informative_lines, is_exception
from node.alerts.diagnosis.new_messages import with_new_messages
from node.alerts.diagnosis.observations import SLOW_RULES, STARVED_RULES, Observation
from node.alerts.diagnosis.replica_causes import (
    check_causes,
    exit_causes,
    input_causes,
    limit_causes,
    setting_causes,
    start_causes,
)
from node.alerts.diagnosis.replication_causes import replication_diagnosis
from node.alerts.diagnosis.result import CONNECTION_ERRORS, Diagnosis, Project, own_diagnosis
from node.alerts.diagnosis.server_limits import server_limit
from node.alerts.possible_causes import usual_causes
from node.alerts.summaries.brief import listed
from node.core.redaction import quotable
from orca.model.alert import AlertRule, CauseKind, Evidence, EvidenceKind, PossibleCause
from orca.model.ids import ServiceId
from orca.model.references.mentions import addresses_in, is_server_of, outside_hosts
from orca.model.remedy import CauseFix, RemedyAction

CHAIN_MAX: Final = 6
LAST_LINES: Final = 3
_K = CauseKind
_ONLY_OF_CALLS: Final = frozenset({_K.DEPENDENCY_UNREACHABLE, _K.UNKNOWN_HOST, _K.AUTHENTICATION, _K.CERTIFICATE})
_Done = dict[tuple[ServiceId, tuple[Line, ...]], Diagnosis]
"""The diagnosis of each service, for the lines of its log that concern a client."""


def diagnose(service: ServiceId, project: Project) -> Diagnosis:
    """Diagnose an observed service."""
    seen = project.observed[service]
    found = _diagnose(as_seen_by(seen, seen, project.specs), project, (), {})
    if found.fault is not None:
        return found
    # Readers of this alert may have no access to other projects.
    used = (project.observed[one] for one in seen.dependencies if one in project.observed)
    involved = [seen, *(one for one in used if one.view.project == seen.view.project)]
    found = _with_busy_host(found, seen, involved)
    found = with_new_messages(found, seen, involved[1:])
    found = with_changes(found, seen, project)
    return _with_unread_logs(found, involved)


def _with_busy_host(found: Diagnosis, seen: Observation, involved: Sequence[Observation]) -> Diagnosis:
    """Add a saturated CPU as evidence, and as a guess for a slow service, which may also wait for something else."""
    busy = next((one for one in involved if one.busy_hosts), None)
    if busy is None or seen.rule not in STARVED_RULES or seen.has_exited:
        return found
    host = busy.busy_hosts[0]
    text = f"{busy.name} runs on node {host}, whose CPU was saturated in the last minute"
    found = replace(found, evidence=(*found.evidence, Evidence(kind=EvidenceKind.LIMIT, text=text)))
    if seen.rule not in SLOW_RULES or (found.causes and found.is_clear):
        return found
    # It has no kind, so that notifications still wait for a better cause, and do not follow the load up and down.
    command = "orca stats --since 1h --nodes"
    cause = PossibleCause(cause=f"the CPU of node {host} is saturated", because="it was measured", command=command)
    if found.root != seen.view.id:
        return replace(found, causes=(*found.causes, cause))
    advice = f"Find what keeps {host} busy, or move services away"
    return replace(found, causes=(cause, *found.causes), line="", advice=advice, is_clear=False)


def _with_unread_logs(found: Diagnosis, involved: Sequence[Observation]) -> Diagnosis:
    unread = [one for one in involved if one.log_problem]
    texts = (f"the logs of {one.name} could not be read: {one.log_problem}" for one in unread)
    evidence = (*found.evidence, *(Evidence(kind=EvidenceKind.RUNTIME, text=text, is_gap=True) for text in texts))
    return replace(found, evidence=evidence, unread=tuple(one.name for one in unread))


def _diagnose(seen: Observation, project: Project, path: tuple[ServiceId, ...], done: _Done) -> Diagnosis:
    """`path` led to `seen` and cannot be blamed in turn. `done` ensures that each service is examined once."""
    service = seen.view.id
    if seen.rule is AlertRule.VOLUME_LOST:
        return Diagnosis(root=service, causes=tuple(usual_causes(seen.rule, seen.name)), advice="Restore its data")
    if (fault := stranding_fault(seen, project.faults)) is not None:
        # What its replicas logged and how they exited is a result of the fault, and would mislead.
        return _of_host(Diagnosis(root=service, causes=()), fault)

    # An orderly shutdown has alarming words too, so only a known error at its very end outranks the exit.
    last_lines = [line for line in seen.lines[:1] if line.index >= -LAST_LINES]
    if seen.rule is AlertRule.SERVER_EXITED and not log_causes(seen.name, last_lines).is_clear:
        cause = usual_causes(seen.rule, seen.name)[0].fixed_by(CauseFix(action=RemedyAction.RESTART, service=service))
        return replace(own_diagnosis(seen, [cause]), advice="Bring it back", is_clear=False)

    replication = replication_diagnosis(seen)
    if replication is None:
        return _diagnose_with_hosts(seen, project, path, done)

    if seen.failover is not None and seen.failover.has_owner_failed:
        # The loss of the owner's host is one incident, and this alert must stay a part of it.
        fault = _diagnose_with_hosts(seen, project, path, done).fault
        if fault is not None:
            return _of_host(replication, fault)
    return replication


def _diagnose_with_hosts(seen: Observation, project: Project, path: tuple[ServiceId, ...], done: _Done) -> Diagnosis:
    """Diagnose the service and its dependencies, and blame a host instead if its fault explains the result."""
    found = _diagnose_service(seen, project, path, done)
    root, kind = project.observed.get(found.root), found.causes[0].kind if found.causes else None
    if found.fault is not None or root is None:
        return found

    fault = None
    if kind is _K.DISK_FULL or (kind is _K.OUT_OF_MEMORY and not server_limit(found.line)):
        fault = exhausted_host(root, kind, project.faults)
    elif kind in CONNECTION_ERRORS or found.is_recovering or not (found.is_clear or found.line):
        used = [project.observed[one] for one in seen.dependencies if one in project.observed]
        fault = disturbing_fault(seen, used, project.faults)
    is_outlasted = fault is not None and fault.until_ms is not None and seen.rule is AlertRule.WORK_STALLED
    return found if fault is None or is_outlasted else _of_host(found, fault)


def _of_host(found: Diagnosis, fault: HostFault) -> Diagnosis:
    return replace(
        found,
        causes=(fault.cause,),
        evidence=tuple(one for one in found.evidence if one.kind is EvidenceKind.LOG),
        fault=fault,
        advice="",
        is_clear=True,
        is_recovering=fault.until_ms is not None,
    )


def _diagnose_service(seen: Observation, project: Project, path: tuple[ServiceId, ...], done: _Done) -> Diagnosis:
    if seen.rule is AlertRule.SERVICE_BLOCKED:
        because = quotable(seen.view.blocked) or "the scheduler found none"
        return own_diagnosis(
            seen, [PossibleCause(cause="no node can run it", because=because, command=f"orca why {seen.name}")]
        )
    if certain := start_causes(seen):
        return replace(own_diagnosis(seen, certain), start_error=start_error(seen))
    logs = log_causes(seen.name, seen.lines, has_exited=seen.has_exited)
    unreachable = [] if logs.kind in CONNECTION_ERRORS and logs.is_clear else check_causes(seen)
    if unreachable:
        return own_diagnosis(seen, [*unreachable, *logs.causes[: logs.is_clear]])
    if logs.kind in {None, _K.APPLICATION_ERROR, _K.INVALID_CONFIG} and (setting := setting_causes(seen, logs.line)):
        return own_diagnosis(seen, setting, logs)
    blamed = _blame_dependency(seen, logs, project, (*path, seen.view.id), done)
    limits, exits = limit_causes(seen), exit_causes(seen)
    if seen.rule is AlertRule.ERROR_SURGE and logs.is_error and logs.kind is not _K.TIMEOUT:
        limits = [one for one in limits if one.kind is not _K.CPU_LIMIT]  # throttling causes no other errors
    if blamed is not None and (blamed.is_clear or not limits):
        return blamed
    if bad_input := input_causes(seen):
        logs = replace(logs, causes=(*bad_input, *logs.causes), is_clear=False)
    if logs.is_clear and is_tied(seen, logs.kind) and not (limits and logs.kind in {_K.TIMEOUT, _K.LOCKED}):
        return _of_own_log(seen, [*logs.causes, *limits], logs, project)
    specific = [*limits, *(one for one in exits if one.kind is not _K.OTHER)]
    if specific:
        return own_diagnosis(seen, [*specific, *logs.causes], logs if logs.is_error else None)
    return replace(_of_own_log(seen, [*logs.causes, *exits], logs, project), is_clear=False)


def _of_own_log(seen: Observation, causes: list[PossibleCause], logs: LogCauses, project: Project) -> Diagnosis:
    """Blame what the service logs. For a failed call, say whether the server responded, and which it may be."""
    # A program also logs the status of its own response, alone or beside the reason for it.
    rest, statuses = SERVER_ERROR.subn("", logs.line)
    is_of_call = logs.kind is _K.DEPENDENCY_UNREACHABLE or is_exception(logs.line)
    if statuses and is_of_call and not log_causes(seen.name, informative_lines([rest])).is_clear:
        found = _of_called_server(seen, replace(logs, causes=()), "a server that it calls responds with errors")
    else:
        found = own_diagnosis(seen, causes, logs)

    is_inside = any(is_server_of(logs.line, spec) for spec in project.specs if spec.id in seen.dependencies)
    hosts = outside_hosts(seen.spec, project.specs)
    if not hosts or found.kind not in _ONLY_OF_CALLS or is_inside or addresses_in(logs.line):
        return found
    text = f"{found.causes[0].cause}; outside the project, its spec names {listed(hosts)}"
    return replace(found, causes=(replace(found.causes[0], cause=text), *found.causes[1:]))


def _of_called_server(seen: Observation, logs: LogCauses, text: str) -> Diagnosis:
    cause = PossibleCause(
        cause=text,
        because="its log shows a failed call",
        command=f"orca logs {seen.name} --tail 50",
        kind=_K.DEPENDENCY_UNREACHABLE,
    )
    return replace(own_diagnosis(seen, [cause, *logs.causes], logs), advice="Check that server", is_clear=False)


def _blame_dependency(
    seen: Observation, logs: LogCauses, project: Project, path: tuple[ServiceId, ...], done: _Done
) -> Diagnosis | None:
    def diagnosis_of(used: Observation) -> Diagnosis:
        if (key := (used.view.id, used.lines)) not in done:
            done[key] = _diagnose(used, project, path, done)
        return done[key]

    if logs.kind in {_K.APPLICATION_ERROR, _K.OTHER} and (line := outside_error(seen, project.specs)):
        return _of_called_server(seen, replace(logs, line=line), "a server outside the project fails")

    dependencies = seen.dependencies if len(path) < CHAIN_MAX else ()
    used = [project.observed[one] for one in dependencies if one in project.observed and one not in path]
    used = [as_seen_by(seen, one, project.specs) for one in used]
    return DependencyCheck(seen, logs, project, used, diagnosis_of).blame()
