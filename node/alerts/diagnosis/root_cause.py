"""Diagnose a service, following failing dependencies to the service or host in which the incident started. No I/O."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from node.alerts.diagnosis.attribution import as_seen_by, outside_error
from node.alerts.diagnosis.cause_ranking import LogCauses, log_causes
from node.alerts.diagnosis.change_causes import ending_revision, with_changes
from node.alerts.diagnosis.dependency_causes import DependencyCheck
from node.alerts.diagnosis.earlier_changes import earlier_changes
from node.alerts.diagnosis.evidence import log_evidence, start_error
from node.alerts.diagnosis.host_causes import disturbing_fault, exhausted_host, stranding_fault
from node.alerts.diagnosis.host_faults import HostFault
from node.alerts.diagnosis.log_analysis import Line
from node.alerts.diagnosis.observations import SLOW_RULES, STARVED_RULES, Observation
from node.alerts.diagnosis.replica_causes import check_causes, exit_causes, limit_causes, start_causes
from node.alerts.diagnosis.replication_causes import replication_diagnosis
from node.alerts.diagnosis.result import CONNECTION_ERRORS, Diagnosis, Project, own_diagnosis
from node.alerts.diagnosis.server_limits import server_limit
from node.alerts.diagnosis.sightings import quoted_lines, sightings_of
from node.alerts.possible_causes import observed, usual_causes
from node.core.secrets.redaction import quotable
from orca.model.alerts.remedies import CauseFix, RemedyAction
from orca.model.alerts.views import AlertRule, CauseKind, Evidence, EvidenceKind, PossibleCause
from orca.model.ids import ServiceId

CHAIN_MAX: Final = 6
LAST_LINES: Final = 3
_K = CauseKind
_Done = dict[tuple[ServiceId, tuple[Line, ...]], Diagnosis]
"""The diagnosis of each service, for the lines of its log that concern a client."""


def diagnose(service: ServiceId, project: Project) -> Diagnosis:
    """Diagnose an observed service."""
    seen = project.observed[service]
    found = _diagnose(as_seen_by(seen, seen, project.specs), project, (), {})

    # Readers of this alert may have no access to other projects.
    used = [project.observed[other] for other in seen.dependencies if other in project.observed]
    involved = [seen, *(as_seen_by(seen, other, project.specs) for other in used if _is_beside(other, seen))]
    involved += [project.observed[other] for other in (found.root, *found.affected) if other in project.observed]
    involved = list({other.view.id: other for other in involved}.values())
    if found.fault is not None:
        return _with_sightings(found, involved)

    found = with_changes(found, seen, project)
    if (cure := ending_revision(found, seen, project)) is not None:
        sighting = f"No request has been affected since revision {cure.view.revision} of {cure.name} took over."
        return Diagnosis(root=service, causes=(), is_recovering=True, sightings=(sighting,))
    found = replace(found, earlier_changes=tuple(earlier_changes(seen, found.changes, project)))
    return _with_sightings(found, involved)


def _is_beside(seen: Observation, other: Observation) -> bool:
    return seen.view.project == other.view.project


def _with_sightings(found: Diagnosis, involved: Sequence[Observation]) -> Diagnosis:
    """Add what the headline says about `involved`, and the evidence for it."""
    lines = quoted_lines(found, involved)
    evidence = [*found.evidence, *(log_evidence(seen.name, line.text) for seen, line in lines)]
    for seen in involved:
        if seen.busy_hosts and involved[0].rule in STARVED_RULES:
            text = f"{seen.name} runs on node {seen.busy_hosts[0]}, whose CPU was saturated in the last minute"
            evidence.append(Evidence(kind=EvidenceKind.LIMIT, text=text))
        if seen.log_problem and found.fault is None:
            text = f"the logs of {seen.name} could not be read: {seen.log_problem}"
            evidence.append(Evidence(kind=EvidenceKind.RUNTIME, text=text, is_gap=True))
    return replace(
        found,
        line=lines[0][1].text if lines else found.line,
        evidence=tuple(dict.fromkeys(evidence)),
        sightings=tuple(sightings_of(found, involved, lines)),
    )


def _diagnose(seen: Observation, project: Project, path: tuple[ServiceId, ...], done: _Done) -> Diagnosis:
    """`path` led to `seen` and cannot be blamed in turn. `done` ensures that each service is examined once."""
    service = seen.view.id
    if seen.rule is AlertRule.VOLUME_LOST:
        lost = observed("its data is missing", "no node has the volume", "orca backup ls", advice="Restore it")
        return Diagnosis(root=service, causes=(lost, *usual_causes(seen.rule, seen.name)))
    if (fault := stranding_fault(seen, project.faults)) is not None:
        # What its replicas logged and how they exited is a result of the fault, and would mislead.
        return _of_host(Diagnosis(root=service, causes=()), fault)

    # An orderly shutdown has alarming words too, so only a known error at its very end outranks the exit.
    last_lines = [line for line in seen.lines[:1] if line.index >= -LAST_LINES]
    if seen.rule is AlertRule.SERVER_EXITED and not log_causes(seen.name, last_lines).is_clear:
        cause = observed("it lacks `restart: always`", "its exit code is 0", "", advice="Bring it back")
        return own_diagnosis(seen, [cause.fixed_by(CauseFix(action=RemedyAction.RESTART, service=service))])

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
    elif kind in CONNECTION_ERRORS or found.is_recovering or not (found.is_observed or found.line or found.start_error):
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
        is_recovering=fault.until_ms is not None,
    )


def _diagnose_service(seen: Observation, project: Project, path: tuple[ServiceId, ...], done: _Done) -> Diagnosis:
    if seen.rule is AlertRule.SERVICE_BLOCKED:
        because = quotable(seen.view.blocked) or "the scheduler found none"
        return own_diagnosis(seen, [observed("no node can run it", because, f"orca why {seen.name}")])
    if certain := start_causes(seen):
        return replace(own_diagnosis(seen, certain), start_error=start_error(seen))
    logs = log_causes(seen.name, seen.lines, has_exited=seen.has_exited)
    unreachable = [] if logs.kind in CONNECTION_ERRORS and logs.is_clear else check_causes(seen)
    if unreachable:
        return own_diagnosis(seen, [*unreachable, *logs.causes[: logs.is_clear]])

    limits = limit_causes(seen)
    if seen.rule is AlertRule.ERROR_SURGE and logs.is_error and logs.kind is not _K.TIMEOUT:
        limits = [limit for limit in limits if limit.kind is not _K.CPU_LIMIT]  # throttling causes no other errors
    blamed = _blame_dependency(seen, logs, project, (*path, seen.view.id), done)
    if blamed is not None and (blamed.is_observed or not limits):
        return blamed

    is_waiting = seen.rule in SLOW_RULES or logs.kind in {_K.TIMEOUT, _K.LOCKED, _K.PROCESS_LIMIT}
    if logs.is_clear and not (limits and is_waiting):
        return own_diagnosis(seen, [*logs.causes, *limits], logs)
    exits = exit_causes(seen)
    specific = [cause for cause in exits if cause.kind is not _K.OTHER]
    return own_diagnosis(seen, [*limits, *specific, *logs.causes, *exits], logs)


def _blame_dependency(
    seen: Observation, logs: LogCauses, project: Project, path: tuple[ServiceId, ...], done: _Done
) -> Diagnosis | None:
    def diagnosis_of(used: Observation) -> Diagnosis:
        if (key := (used.view.id, used.lines)) not in done:
            done[key] = _diagnose(used, project, path, done)
        return done[key]

    if logs.kind in {_K.APPLICATION_ERROR, _K.OTHER} and (line := outside_error(seen, project.specs)):
        cause = PossibleCause(
            cause="a server outside the project fails",
            because="its log shows a failed call",
            command=f"orca logs {seen.name} --tail 50",
            kind=_K.DEPENDENCY_UNREACHABLE,
        )
        return own_diagnosis(seen, [cause, *logs.causes], replace(logs, line=line))

    dependencies = seen.dependencies if len(path) < CHAIN_MAX else ()
    used = [project.observed[one] for one in dependencies if one in project.observed and one not in path]
    used = [as_seen_by(seen, one, project.specs) for one in used]
    return DependencyCheck(seen, logs, project, used, diagnosis_of).blame()
