"""Judge the final specs of a deploy: what rejects it, and what the user should know. Never blocks."""

from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from consensus.scheduler.failover.port_gaps import gaps_on_nodes
from consensus.scheduler.placement.architecture import unrunnable_update
from consensus.state.cluster import ClusterState
from consensus.state.queries.ingress.domain_overlaps import overlap_warnings
from node.app_data.volumes.rename_warnings import rename_warnings
from node.core.host.engine_limits import limit_warnings
from node.services.deploy_warnings import leftover_warnings, protection_warnings
from node.services.request_to_command import quota_refused, review_writers
from node.services.spec_adaptation import adaptation_notes
from node.services.updates.beginning import automatic_update_conflict
from node.services.updates.postgres_images import postgres_warnings
from orca.errors import ConflictError, OrcaError, QuotaExceededError
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import NodeId, ProjectName
from orca.model.ingress.published_ports import forwarded_ports
from orca.model.nodes.facts import ClosedPort, NodeFacts
from orca.model.spec.service import ServiceSpec


def review_data(
    state: ClusterState,
    planned: ClusterState,
    nodes: Mapping[NodeId, NodeFacts],
    request: DeployRequest,
    projects: Collection[ProjectName],
) -> tuple[OrcaError | None, tuple[str, ...]]:
    """Return why the deploy exceeds a quota or endangers data or services, and warnings on storage and domains.

    `planned` is `state` with the volume reservations of the deploy. The caller sees `projects`, or all if empty.
    """
    conflict, warnings = review_writers(state, planned, request)
    conflict = conflict or unrunnable_update(state, nodes, request.specs)
    conflict = conflict or automatic_update_conflict(state, nodes, request)

    if request.rehearsal is None:
        warnings += tuple(postgres_warnings(state, request.specs))
    warnings += overlap_warnings(state, request.specs, projects)
    if request.copy is None:
        warnings += tuple(rename_warnings(planned, request.specs, projects))

    if excess := quota_refused(state, request):
        return QuotaExceededError(excess), warnings
    if conflict:
        return ConflictError(conflict, hint="nothing was changed"), warnings
    return None, warnings


def omission_warnings(state: ClusterState, nodes: Mapping[NodeId, NodeFacts], request: DeployRequest) -> list[str]:
    """Return warnings about services and settings that the files do not define, or that the cluster cannot provide."""
    return [
        *leftover_warnings(state, request),
        *protection_warnings(state, request.specs),
        *adaptation_notes(state, request.specs),
        *limit_warnings(request.specs, nodes.values()),
    ]


def with_closed_ports(
    nodes: Mapping[NodeId, NodeFacts], closed_ports: Mapping[NodeId, Sequence[ClosedPort]]
) -> dict[NodeId, NodeFacts]:
    """Return the facts that the live nodes would report once those ports are closed too."""
    changed = dict(nodes)
    for node in nodes.keys() & closed_ports.keys():
        changed[node] = replace(nodes[node], closed_ports=(*nodes[node].closed_ports, *closed_ports[node]))
    return changed


def port_warnings(
    nodes: Mapping[NodeId, NodeFacts], specs: Sequence[ServiceSpec], closed_ports: Mapping[NodeId, Sequence[ClosedPort]]
) -> list[str]:
    """Return warnings about the ports at which clients would not find a service, now or after a takeover."""
    gaps = gaps_on_nodes(with_closed_ports(nodes, closed_ports).values(), specs)
    warnings = [f"after this deploy, {gap.text}" for gap in gaps]

    names: dict[ClosedPort, list[str]] = {}
    for node in sorted(nodes.keys() & closed_ports.keys()):
        for closed in closed_ports[node]:
            names.setdefault(closed, []).append(nodes[node].name)
    for spec in specs:
        numbers = {port.host_port for port in forwarded_ports(spec)}
        for closed in (closed for closed in names if closed.port in numbers):
            where = f"port {closed.port} of {spec.name} is closed on {', '.join(sorted(names[closed]))}"
            warnings.append(f"{where}: {closed.reason}; {closed.fix}")
    return warnings
