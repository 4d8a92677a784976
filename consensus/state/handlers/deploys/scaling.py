"""Handle autoscaled services, whose replica count is not part of a revision.

The count changes often, so it creates no revision and no revision resets it. Deploys, rollbacks and secret changes keep
the current count, within the limits of the new spec.
"""

import msgspec

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.commands.scaling import Autoscale
from consensus.state.handlers.quotas import check_quotas
from consensus.state.handlers.results_and_validation import (
    TEXT_MAX,
    CommandRejected,
    HandlerResult,
    check_text,
    touch,
    touch_plans,
)
from consensus.state.records.services import ScalingRecord
from orca.model.deploys.requests import ChangeAction, ServiceChange
from orca.model.ids import StateRevision, display_name
from orca.model.spec.service import ServiceSpec


def as_scaled(record: ServiceRecord | None, spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` with the service's current replica count, if it is autoscaled.

    A changed spec wakes a service that is scaled to zero, because only a running replica can show that it works.
    """
    if spec.scale is None:
        return spec
    present = spec.replicas if record is None else record.spec.replicas
    wanted = max(spec.scale.copies_min, min(spec.scale.copies_max, present))
    scaled = spec if wanted == spec.replicas else msgspec.structs.replace(spec, replicas=wanted)
    if wanted or record is None or scaled == record.spec:
        return scaled
    return msgspec.structs.replace(spec, replicas=1)


def check_limits(record: ServiceRecord, replicas: int) -> None:
    """Reject a replica count outside the service's autoscaling range."""
    scale = record.spec.scale
    if scale is not None and not scale.copies_min <= replicas <= scale.copies_max:
        raise CommandRejected(
            "invalid_request",
            f"{display_name(record.id)} autoscales from {scale.copies_min} to {scale.copies_max} replicas and "
            f"cannot have {replicas}; change [service.scale], or stop it with `orca stop`",
        )


def with_replicas(record: ServiceRecord, replicas: int, scaling: ScalingRecord) -> ServiceRecord:
    """Return `record` with a new replica count in the same revision."""
    spec = msgspec.structs.replace(record.spec, replicas=replicas)
    current = msgspec.structs.replace(record.current, spec=spec)
    return msgspec.structs.replace(
        record, updated_at_ms=scaling.at_ms, revisions=(*record.revisions[:-1], current), scaling=scaling
    )


def apply_autoscale(state: ClusterState, at: StateRevision, command: Autoscale) -> HandlerResult:
    """Apply an autoscaling decision, unless the service has changed since it was made."""
    record = state.services.get(command.service)
    if record is None or record.spec.scale is None or record.is_stopped or record.spec.replicas != command.before:
        raise CommandRejected("conflict", f"{command.service} has changed since this scaling decision")
    check_text("the reason", command.reason, length_max=TEXT_MAX)
    check_text("the limit", command.limit, length_max=TEXT_MAX, may_be_empty=True)
    check_limits(record, command.replicas)
    spec = msgspec.structs.replace(record.spec, replicas=command.replicas)
    check_quotas(state, {record.id: spec})
    scaling = ScalingRecord(at_ms=command.at_ms, reason=command.reason, wanted=command.wanted, limit=command.limit)
    state.services[record.id] = with_replicas(record, command.replicas, scaling)
    if command.replicas == command.before:
        touch(state, at)
    else:
        touch_plans(state, at)
    change = ServiceChange(service=record.id, action=ChangeAction.UPDATE, revision=record.current.revision)
    return HandlerResult(changes=(change,))
