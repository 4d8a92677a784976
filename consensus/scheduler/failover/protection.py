"""Work out what a project that fails over would lose with any one server. No I/O."""

from collections.abc import Iterator

from consensus.raft.quorum import quorum_size
from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.capacity import crowded_nodes, shortages
from consensus.scheduler.failover.members import ownership_obstacle
from consensus.scheduler.failover.obstacles import node_names
from consensus.scheduler.failover.port_gaps import closed_port_gaps
from consensus.scheduler.failover.service_gaps import service_gaps
from consensus.scheduler.failover.volumes import FailoverProject
from consensus.scheduler.placement.feasible import check_static_fit
from consensus.state.failover_records import FailoverGroup
from consensus.state.host_ties import host_tie
from consensus.state.schema import explain_lag
from consensus.state.schema_gates import SchemaGate
from consensus.state.volume_groups import is_inside
from consensus.state.volume_queries import data_nodes
from consensus.subgroup.voter_selection import target_size
from orca.model.failover_view import FailoverState, FailoverView
from orca.model.protection import GapKind, Protection, ProtectionGap, protection_with
from orca.model.roles_and_ca_states import NodeRole
from orca.model.spec import ServiceSpec


def protection_of(situation: SchedulingContext, project: FailoverProject, view: FailoverView) -> Protection | None:
    """Return the protection of the project in `view`; None if it does not ask for failover, or has no volumes."""
    if view.is_history_only or view.state in {FailoverState.UNNEEDED, FailoverState.ENDING}:
        return None
    state = situation.state
    gaps = [*_replication_gaps(view), *_quorum_gaps(situation)]
    if view.project in state.failover:
        gaps += _placement_gaps(situation, project, state.failover[view.project])
        gaps += _spare_node_gaps(situation, project, state.failover[view.project])

    if state.schema < SchemaGate.HELD_OUTPUT:
        problem = "nodes of an earlier release hold only the responses to POST, PUT, PATCH and DELETE"
        gaps.append(
            ProtectionGap(kind=GapKind.UPGRADE, problem=problem, fix=explain_lag(state, SchemaGate.HELD_OUTPUT))
        )
    for spec in project.specs:
        gaps += service_gaps(spec)
    gaps += _stranded_services(situation, project)
    gaps += _dns_gaps(situation, project)
    gaps += closed_port_gaps(situation, project.specs)
    return protection_with(gaps)


def _replication_gaps(view: FailoverView) -> Iterator[ProtectionGap]:
    if not view.can_fail_over or view.state in {FailoverState.DOWN, FailoverState.SWITCHING}:
        yield ProtectionGap(kind=GapKind.STANDBY, problem=view.problem or "no standby is ready to take over")
    elif view.pending:
        yield ProtectionGap(kind=GapKind.VOLUME, problem=f"the pool does not have {', '.join(view.pending)} yet")
    for excluded in view.excluded:
        problem = f"volume {excluded.volume} cannot fail over: {excluded.reason}"
        yield ProtectionGap(kind=GapKind.VOLUME, problem=problem)


def _quorum_gaps(situation: SchedulingContext) -> Iterator[ProtectionGap]:
    state = situation.state
    sites = situation.places.sites
    members = [node for node, record in state.nodes.items() if record.role is NodeRole.MEMBER]
    broken = [node for node in members if node not in sites or sites[node].facts.store_problem]

    # A working member takes the place of a voter that has failed.
    voters = target_size(len(members), state.settings.voters)
    working_voters = min(voters, len(members) - len(broken))
    if working_voters > quorum_size(voters):
        return

    if len(members) < 3:
        fix = "add nodes with `orca nodes add` until three can vote"
    elif voters < 3:
        fix = "let three nodes vote; see `orca quorum`"
    else:
        fix = f"repair or replace {node_names(state, broken)}"
    problem = "a takeover needs a quorum, which the loss of one more node would end"
    yield ProtectionGap(kind=GapKind.QUORUM, problem=problem, fix=fix)


def _placement_gaps(
    situation: SchedulingContext, project: FailoverProject, group: FailoverGroup
) -> Iterator[ProtectionGap]:
    """One suitable standby is enough. If another has newer data and takes over, it switches over to that one."""
    sites = [situation.places.sites[node] for node in group.synchronous if node in situation.places.sites]
    lacking = shortages(situation, project, group, group.synchronous)
    reasons = {
        site.facts.name: ownership_obstacle(situation.state, project, group.claimed_ids, site) or lacking.get(site.id)
        for site in sites
    }
    if reasons and all(reasons.values()):
        listed = "; ".join(f"{name} {reason}" for name, reason in sorted(reasons.items()))
        yield ProtectionGap(
            kind=GapKind.PLACEMENT,
            problem=f"no standby could run its services ({listed})",
            fix="change that on one of them, or add a suitable node and raise `failover.standbys`",
        )
    elif crowded := crowded_nodes(situation, project):
        yield ProtectionGap(
            kind=GapKind.CAPACITY,
            problem=f"the other nodes lack the room for all that runs on {node_names(situation.state, crowded)}",
            fix="add a node, or lower the services' reservations; `orca doctor --if-lost NODE` shows what would wait",
        )


def _spare_node_gaps(
    situation: SchedulingContext, project: FailoverProject, group: FailoverGroup
) -> Iterator[ProtectionGap]:
    """After the loss of one of two copies, held responses wait for a new standby, so a third node must suit it."""
    if not group.settings.needs_standby:
        return
    reasons = {}
    for site in situation.places.sites.values():
        pool_problem = "" if site.facts.pool is None else site.facts.pool.problem
        if reason := pool_problem or ownership_obstacle(situation.state, project, group.claimed_ids, site):
            reasons[site.facts.name] = reason

    # Other gaps describe a cluster that has too few nodes, or no suitable standby at all.
    if reasons and len(situation.places.sites) - len(reasons) == 2:
        name, reason = min(reasons.items())
        yield ProtectionGap(
            kind=GapKind.SPARE_NODE,
            problem=f"only two nodes can have its data, so it accepts no writes while one is down ({name}: {reason})",
            fix="change that, or add a suitable node",
        )


def _stranded_services(situation: SchedulingContext, project: FailoverProject) -> Iterator[ProtectionGap]:
    """Yield the services that would stay down with their node, although the project's volumes fail over."""
    for name, uses in project.uses.items():
        spec, slot, volume = uses[0]
        is_only_read = all(use.volume.mount.read_only for use in uses)
        if name in project.wanted or not is_only_read or len(data_nodes(situation.state, spec, slot, volume)) != 1:
            continue
        fix = "put the same files on every node, and then mark the mount `x-orca-data: false`"
        if any(is_inside(volume.path, pooled.path) for pooled in project.wanted.values()):
            fix = "stop the services that mount it, and start them again"
        problem = f"{spec.name} reads {volume.label}, which ties it to one node"
        yield ProtectionGap(kind=GapKind.HOST_TIE, problem=problem, fix=fix)

    for spec in project.specs:
        tie = host_tie(spec)
        if spec.placement.node is not None or (tie is not None and tie.is_strict):
            reason = f"is placed on {spec.placement.node}" if tie is None else tie.reason
            problem = f"{spec.name} {reason}, which ties it to one node"
            fix = "remove that setting if the service can do without it; a port without an address is open to everyone"
            yield ProtectionGap(kind=GapKind.HOST_TIE, problem=problem, fix=fix)
        elif problem := _describe_only_node(situation, spec):
            yield ProtectionGap(kind=GapKind.HOST_TIE, problem=problem, fix="change that, or add a suitable node")


def _describe_only_node(situation: SchedulingContext, spec: ServiceSpec) -> str:
    """Say why only one of several nodes can run a service, as for its architecture or labels; otherwise nothing."""
    if spec.is_job or not spec.replicas:
        return ""
    suitable = []
    example = ""
    for site in situation.places.sites.values():
        if misfit := check_static_fit(spec, site):
            example = f"{site.facts.name}: {misfit.reason}"
        else:
            suitable.append(site.facts.name)
        if len(suitable) > 1:
            return ""
    return f"{spec.name} can run only on {suitable[0]} ({example})" if suitable and example else ""


def _dns_gaps(situation: SchedulingContext, project: FailoverProject) -> Iterator[ProtectionGap]:
    nodes = [site.facts for site in situation.places.sites.values()]
    for domain in sorted({route.domain for spec in project.specs for route in spec.routes if route.domain}):
        # Several nodes report a domain if their configured address is that of a shared load balancer.
        names = [node.name for node in nodes if node.ingress is not None and domain in node.ingress.sole_domains]
        if len(names) == 1:
            yield ProtectionGap(
                kind=GapKind.DNS,
                problem=f"DNS sends the clients of {domain} only to {names[0]}",
                fix="add the other nodes' addresses, or use `orca address zone add` or `orca address floating add`",
            )
