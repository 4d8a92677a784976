"""Quotas on the total resources of a project.

Usage is desired, not actual: each service counts its replicas times their `resources`, and a global service one replica
per node. Stopped services, finished jobs and a rollout's surge do not count. Only an *increase* is rejected, so a
project that is over its quota (after it was lowered or a node joined) can still redeploy, roll back and scale down.
Quotas never block the cluster's own actions: replacing replicas, admitting nodes and automatic rollbacks.

Under a CPU or memory quota, new replicas without a limit of their own are rejected, since they would defeat it.

The previews that belong to a project count towards its quota, because its team can start any number of them.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Final, assert_never

import msgspec
from msgspec import UNSET, UnsetType

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.commands.quotas import QuotaCommand, RemoveQuota, SetQuota
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_text,
    touch,
)
from consensus.state.queries.access.preview_names import owner_of
from consensus.state.records.projects import QuotaRecord
from orca.model.ids import ProjectName, ServiceId, StateRevision, display_name, split_service_id
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import DEPLOY_JOB, is_healthy_on_completion
from orca.model.spec.service import ServiceSpec
from orca.model.units import format_bytes, format_cpu

QUOTAS_MAX: Final = 1_000
NAMES_SHOWN: Final = 5
_AMOUNT_MAX: Final = 2**53


class ResourceUsage(msgspec.Struct, frozen=True):
    """Total requested resources. `cpu_unbound` and `memory_unbound` count the replicas without a limit."""

    copies: int = 0
    cpu_milli: int = 0
    memory_bytes: int = 0
    cpu_unbound: int = 0
    memory_unbound: int = 0


class _Dimension(msgspec.Struct, frozen=True):
    """One quota dimension: its field name, display name, CLI flag and formatter."""

    field: str
    name: str
    flag: str
    shown: Callable[[int], str]


_MEASURES: Final = (
    _Dimension("copies", "replicas", "--copies", str),
    _Dimension("cpu_milli", "cpu", "--cpu", format_cpu),
    _Dimension("memory_bytes", "memory", "--memory", format_bytes),
)
_UNBOUND: Final = {"cpu_milli": "cpu_unbound", "memory_bytes": "memory_unbound"}


def apply_quota(state: ClusterState, at: StateRevision, command: QuotaCommand) -> HandlerResult:
    """Apply a quota command."""
    match command:
        case SetQuota():
            _set(state, command)
        case RemoveQuota():
            if state.quotas.pop(command.project, None) is None:
                raise CommandRejected("not_found", f"project {command.project[:80]!r} has no quota")
        case _:
            assert_never(command)
    touch(state, at)
    return NOTHING


def _set(state: ClusterState, command: SetQuota) -> None:
    check_text("the project", command.project)
    before = state.quotas.get(command.project)
    if before is None:
        check_capacity("quotas", len(state.quotas), QUOTAS_MAX, "remove some")
        before = QuotaRecord(project=command.project)
    limits = {one.field: _limit(one, getattr(command, one.field), getattr(before, one.field)) for one in _MEASURES}
    if all(limit is None for limit in limits.values()):
        raise CommandRejected("invalid_request", "the quota would have no limits; set one, or remove the quota")
    state.quotas[command.project] = QuotaRecord(project=command.project, **limits)


def _limit(measure: _Dimension, given: int | UnsetType | None, before: int | None) -> int | None:
    if given is UNSET:
        return before
    if given is not None and not 0 <= given <= _AMOUNT_MAX:
        raise CommandRejected("invalid_request", f"invalid quota of {given} {measure.name}: must be 0 or more")
    return given


def project_usage(
    state: ClusterState,
    project: ProjectName,
    arriving: Mapping[ServiceId, ServiceSpec | None] | None = None,
    preview: ProjectName | None = None,
) -> ResourceUsage:
    """Return the usage of `project` after applying `arriving`: new specs, or None for services that stop.

    `preview` is the project that this change makes a preview, if any.
    """
    arriving = arriving or {}
    specs = [one.spec for one in state.services.values() if one.id not in arriving and not _is_exempt(one)]
    specs += [spec for spec in arriving.values() if spec is not None]
    charged = [spec for spec in specs if project in _charged_projects(state, spec.project, preview)]
    counted = [(spec, _replica_count(state, spec)) for spec in charged]
    return ResourceUsage(
        copies=sum(number for _, number in counted),
        cpu_milli=sum(number * (spec.resources.cpu_milli or 0) for spec, number in counted),
        memory_bytes=sum(number * (spec.resources.memory_bytes or 0) for spec, number in counted),
        cpu_unbound=sum(number for spec, number in counted if not spec.resources.cpu_milli),
        memory_unbound=sum(number for spec, number in counted if not spec.resources.memory_bytes),
    )


def _charged_projects(state: ClusterState, project: ProjectName, preview: ProjectName | None) -> list[ProjectName]:
    """Return the projects towards whose quotas the services of `project` count."""
    is_preview = project == preview or project in state.project_copies
    if is_preview and (owner := owner_of(state, project)):
        return [project, *_charged_projects(state, owner, preview)]
    return [project]


def _is_exempt(record: ServiceRecord) -> bool:
    """Return whether the service no longer counts towards a quota."""
    if record.is_stopped or DEPLOY_JOB in record.spec.labels:
        return True  # deploy jobs are short-lived
    has_ended = record.rollout.state in {RolloutState.COMPLETED, RolloutState.FAILED}
    return has_ended and is_healthy_on_completion(record.spec)


def _replica_count(state: ClusterState, spec: ServiceSpec) -> int:
    if spec.schedule is not None:
        return 0  # each run is a separate service
    return max(1, len(state.nodes)) if spec.is_global else spec.instances


def quota_violation(
    state: ClusterState, arriving: Mapping[ServiceId, ServiceSpec | None], preview: ProjectName | None = None
) -> str:
    """Return why `arriving` (see `project_usage`) exceeds a quota, or an empty string."""
    if not state.quotas:
        return ""
    charged: defaultdict[ProjectName, list[ServiceSpec]] = defaultdict(list)
    for service, spec in sorted(arriving.items()):
        if spec is not None:
            for project in _charged_projects(state, split_service_id(service)[0], preview):
                charged[project].append(spec)

    for project in sorted(charged.keys() & state.quotas.keys()):
        quota = state.quotas[project]
        before = project_usage(state, project)
        after = project_usage(state, project, arriving, preview)
        specs = charged[project]
        for measure in _MEASURES:
            limit = getattr(quota, measure.field)
            if limit is None:
                continue
            if (unbound := _UNBOUND.get(measure.field)) and getattr(after, unbound) > getattr(before, unbound):
                return _without_limit(project, measure, limit, specs)
            taken, wanted = getattr(before, measure.field), getattr(after, measure.field)
            if wanted > max(limit, taken):
                return (
                    f"project {project} has a quota of {measure.shown(limit)} {measure.name} and uses "
                    f"{measure.shown(taken)}; this change would use {measure.shown(wanted)}. "
                    f"{_what_fits(state, measure, limit, wanted, specs)}; an admin can raise it with `orca quota set "
                    f"{project} {measure.flag} ...`"
                )
    return ""


def check_quotas(
    state: ClusterState, arriving: Mapping[ServiceId, ServiceSpec | None], preview: ProjectName | None = None
) -> None:
    """Reject `arriving` (see `project_usage`) if it increases a project's usage beyond its quota."""
    refused = quota_violation(state, arriving, preview)
    if refused:
        raise CommandRejected("quota_exceeded", refused)


def _without_limit(project: ProjectName, measure: _Dimension, limit: int, specs: Sequence[ServiceSpec]) -> str:
    names = [display_name(spec.id) for spec in specs if not getattr(spec.resources, measure.field)]
    return (
        f"project {project} has a quota of {measure.shown(limit)} {measure.name}, so each replica needs a limit: set "
        f"resources.{measure.name} of {', '.join(names[:NAMES_SHOWN])}"
    )


def _what_fits(state: ClusterState, measure: _Dimension, limit: int, wanted: int, specs: Sequence[ServiceSpec]) -> str:
    """Describe how many replicas fit, for one service, or the excess, for several."""
    if len(specs) == 1 and not specs[0].is_global:
        spec, replicas = specs[0], _replica_count(state, specs[0])
        each = 1 if measure.field == "copies" else getattr(spec.resources, measure.field)
        fitting = max(0, replicas - math.ceil((wanted - limit) / each))
        return (
            f"{display_name(spec.id)} fits with {fitting} {'replica' if fitting == 1 else 'replicas'}, not {replicas}"
        )
    return f"That is {measure.shown(wanted - limit)} over the quota"
