"""Diagnose a service, following failing dependencies to the service or host in which the incident started. No I/O."""

from typing import Final

from msgspec.structs import replace

from node.alerts.diagnosis.cause_ranking import LogCauses, log_causes
from node.alerts.diagnosis.dependency_causes import DependencyCheck
from node.alerts.diagnosis.evidence import (
    start_error,
)
from node.alerts.diagnosis.host_causes import disturbing_fault, exhausted_host, stranding_fault
from node.alerts.diagnosis.host_faults import HostFault
from node.alerts.diagnosis.observations import Observation
from node.alerts.diagnosis.replica_causes import (
    check_causes,
    exit_causes,
    limit_causes,
    setting_causes,
    start_causes,
)
from node.alerts.diagnosis.result import CONNECTION_ERRORS, Diagnosis, Project, own_diagnosis
from node.alerts.diagnosis.server_limits import server_limit
from node.alerts.possible_causes import usual_causes
from node.core.redaction import quotable
from orca.model.alert import AlertRule, CauseKind, EvidenceKind, PossibleCause
from orca.model.ids import ServiceId

CHAIN_MAX: Final = 6
_K = CauseKind


def diagnose(service: ServiceId, project: Project) -> Diagnosis:
    """Diagnose an observed service."""
    return _diagnose(service, project, (), {})


def _diagnose(
    service: ServiceId, project: Project, path: tuple[ServiceId, ...], done: dict[ServiceId, Diagnosis]
) -> Diagnosis:
    """`path` led to `service` and cannot be blamed in turn. `done` ensures that each service is examined once."""
    seen = project.observed[service]
    if seen.rule is AlertRule.VOLUME_LOST:
        return Diagnosis(root=service, causes=tuple(usual_causes(seen.rule, seen.name)), advice="Restore its data")
    if (fault := stranding_fault(seen, project.faults)) is not None:
        # What its replicas logged and how they exited is a result of the fault, and would mislead.
        return _of_host(Diagnosis(root=service, causes=()), fault)
    found = _diagnose_service(seen, project, path, done)
    root, kind = project.observed.get(found.root), found.causes[0].kind if found.causes else None
    if found.fault is not None or root is None:
        return found
    if kind is _K.DISK_FULL or (kind is _K.OUT_OF_MEMORY and not server_limit(found.line)):
        fault = exhausted_host(root, kind, project.faults)
    elif kind in CONNECTION_ERRORS or found.is_recovering or not (found.is_clear or found.line):
        used = [project.observed[one] for one in seen.dependencies if one in project.observed]
        fault = disturbing_fault(seen, used, project.faults)
    return found if fault is None else _of_host(found, fault)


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


def _diagnose_service(
    seen: Observation, project: Project, path: tuple[ServiceId, ...], done: dict[ServiceId, Diagnosis]
) -> Diagnosis:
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
    if blamed is not None:
        return blamed
    limits, exits = limit_causes(seen), exit_causes(seen)
    if logs.is_clear and not (limits and logs.kind in {_K.TIMEOUT, _K.LOCKED}):
        return own_diagnosis(seen, [*logs.causes, *limits], logs)
    specific = [*limits, *(one for one in exits if one.kind is not _K.OTHER)]
    if specific:
        return own_diagnosis(seen, [*specific, *logs.causes], logs if logs.is_error else None)
    return replace(own_diagnosis(seen, [*logs.causes, *exits], logs), is_clear=False)


def _blame_dependency(
    seen: Observation, logs: LogCauses, project: Project, path: tuple[ServiceId, ...], done: dict[ServiceId, Diagnosis]
) -> Diagnosis | None:
    def diagnosis_of(used: Observation) -> Diagnosis:
        if used.view.id not in done:
            done[used.view.id] = _diagnose(used.view.id, project, path, done)
        return done[used.view.id]

    dependencies = seen.dependencies if len(path) < CHAIN_MAX else ()
    used = [project.observed[one] for one in dependencies if one in project.observed and one not in path]
    return DependencyCheck(seen, logs, project, used, diagnosis_of).blame()
