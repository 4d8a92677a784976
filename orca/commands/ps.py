"""`orca ps`: list replicas."""

from collections.abc import Sequence

import msgspec

from orca.client.reads import NodeReads
from orca.commands.name_resolution import expand_projects, resolve_services
from orca.model.failover.views import FailoverView
from orca.model.ids import ServiceId
from orca.model.observation import Observation
from orca.model.postgres import PostgresView
from orca.model.replicas.allocation import TERMINAL_PHASES, DesiredStatus
from orca.model.services.views import AllocationView, ServiceView


class Degraded(msgspec.Struct, frozen=True, kw_only=True):
    """A service for which an error alert is firing; see `ServiceView`."""

    service: ServiceId
    alert: str
    diagnosis: str


class ReplicaList(msgspec.Struct, frozen=True, kw_only=True):
    """Replicas by service and slot. `hidden` counts the omitted, stopped ones. `restores` are running."""

    observation: Observation
    allocations: tuple[AllocationView, ...]
    hidden: int = 0
    degraded: tuple[Degraded, ...] = ()
    postgres: dict[ServiceId, PostgresView] = {}
    failover: tuple[FailoverView, ...] = ()
    restores: tuple[str, ...] = ()


async def list_replicas(client: NodeReads, names: Sequence[str] = (), *, with_ended: bool = False) -> ReplicaList:
    """List the replicas of the named services and projects, or of all services.

    Deliberately stopped replicas are omitted unless `with_ended`. Raises NotFoundError or AmbiguousNameError.
    """
    reply = await client.services()
    services = resolve_services(expand_projects(names, reply.services), reply.services) if names else reply.services
    return replicas_of(services, reply.observation, with_ended=with_ended, failover=reply.failover)


def degraded_of(services: Sequence[ServiceView]) -> tuple[Degraded, ...]:
    """Return the degraded ones among `services`, by the impact of their alerts."""
    degraded = sorted((view for view in services if view.degraded), key=lambda view: view.alert_rank)
    return tuple(Degraded(service=view.id, alert=view.alert, diagnosis=view.diagnosis) for view in degraded)


def _restores_of(services: Sequence[ServiceView]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(service.restore for service in services if service.restore))


def replicas_of(
    services: Sequence[ServiceView],
    observation: Observation,
    *,
    with_ended: bool,
    failover: Sequence[FailoverView] = (),
) -> ReplicaList:
    """List the replicas of `services`, with the `failover` of their projects."""
    projects = {service.project for service in services}
    replicas = [replica for service in services for replica in service.allocations]
    replicas.sort(key=lambda replica: (replica.service, replica.slot, -replica.revision, -replica.created_at_ms))
    shown = [replica for replica in replicas if with_ended or not _is_stopped(replica)]
    return ReplicaList(
        observation=observation,
        allocations=tuple(shown),
        hidden=len(replicas) - len(shown),
        degraded=degraded_of(services),
        postgres={one.id: one.postgres for one in services if one.postgres is not None},
        failover=tuple(view for view in failover if view.project in projects),
        restores=_restores_of(services),
    )


def _is_stopped(replica: AllocationView) -> bool:
    return replica.desired is DesiredStatus.STOPPED and replica.phase in TERMINAL_PHASES
