"""Decide whether two replicas of a service may run at the same time."""

from consensus.scheduler.placement.relocation_policy import is_lone_worker
from orca.model.spec.connectivity import definition_of, holds_host_resource, network_of, options_of
from orca.model.spec.rollout import UpdateOrder
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import local_volumes, needs_exclusive_data, written_volumes


def effective_order(spec: ServiceSpec) -> UpdateOrder:
    """Return the configured update order, or stop-first if old and new cannot run side by side."""
    publishes = any(port.host_port is not None for port in spec.ports)
    is_alone = publishes or needs_exclusive_data(spec) or spec.singleton is not None or holds_host_resource(spec)
    return UpdateOrder.STOP_FIRST if is_alone or is_lone_worker(spec) else spec.deploy.order


def is_interchangeable(spec: ServiceSpec) -> bool:
    """Return whether a replica can start at any time beside those of other revisions, without touching their data."""
    is_tied = spec.is_job or spec.is_global or local_volumes(spec) or written_volumes(spec)
    return not is_tied and effective_order(spec) is UpdateOrder.START_FIRST


def may_run_on_two_hosts(spec: ServiceSpec) -> bool:
    """Return whether two replicas of one slot conflict only if they are on the same host."""
    is_on_lan = options_of(spec).mac_address or any(
        one.is_static and definition_of(spec, name).driver not in {"", "bridge"}
        for name, one in network_of(spec).attachments.items()
    )
    is_alone = spec.is_job or spec.singleton or spec.deploy.order is UpdateOrder.STOP_FIRST or is_lone_worker(spec)
    return not (is_alone or is_on_lan or written_volumes(spec))


def allowed_surge(spec: ServiceSpec) -> int:
    """Return the allowed surge, or one if the rollout could otherwise make no progress."""
    return spec.deploy.max_surge if spec.deploy.max_surge or spec.deploy.max_unavailable else 1
