"""Find the gaps in a project's protection that need no forecast. `consensus.verdict` adds the others. No I/O."""

from collections.abc import Iterator

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.call_gaps import CallGaps
from consensus.scheduler.failover.port_gaps import closed_port_gaps
from consensus.scheduler.failover.quorum import Voters
from consensus.scheduler.failover.redis_gaps import redis_gaps
from consensus.scheduler.failover.service_gaps import service_gaps
from consensus.scheduler.failover.stray_data_gaps import stray_data_gaps
from consensus.scheduler.failover.volumes import FailoverProject
from consensus.scheduler.placement.feasible import check_static_fit
from consensus.state.commands.base import OLDEST_WORKING_SCHEMA
from consensus.state.queries.replicated_data.lookup import group_of_service
from consensus.state.queries.services.host_ties import host_tie
from consensus.state.queries.volumes.groups import is_inside
from consensus.state.queries.volumes.locations import data_nodes
from consensus.state.records.failover import FailoverGroup
from consensus.state.schema import explain_lag
from consensus.subgroup.voter_selection import target_size
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.failover.protection import GapKind, Protection, ProtectionGap, protection_with
from orca.model.failover.views import FailoverState, FailoverView
from orca.model.nodes.architectures import image_architecture
from orca.model.volumes.use import runs_postgres


def protection_of(
    situation: SchedulingContext, project: FailoverProject, view: FailoverView, calls: CallGaps
) -> Protection | None:
    """Return a project's protection before any forecast; None if it does not ask for failover, or has no volumes."""
    if view.is_history_only or view.state in {FailoverState.UNNEEDED, FailoverState.ENDING}:
        return None
    state = situation.state
    gaps = [*_replication_gaps(view), *_quorum_gaps(situation)]
    if view.project in state.failover:
        gaps += _readiness_gaps(situation, state.failover[view.project])
        gaps += _architecture_gaps(situation, project, state.failover[view.project])

    if state.schema < OLDEST_WORKING_SCHEMA:
        problem = "nothing takes over until the cluster's upgrade is finished"
        gaps.append(ProtectionGap(kind=GapKind.UPGRADE, problem=problem, fix=explain_lag(state, OLDEST_WORKING_SCHEMA)))
    for spec in project.specs:
        gaps += service_gaps(spec)
    gaps += calls.of_project(project.specs)
    gaps += _stranded_services(situation, project)
    gaps += _dns_gaps(situation, project)
    gaps += redis_gaps(situation, project.specs)
    gaps += stray_data_gaps(state, situation.statuses, project.specs)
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
    alive = {node: site.facts for node, site in situation.places.sites.items()}

    # Only the leader reports the voters. For a moment, so may the previous one.
    groups = [facts.voters for facts in alive.values() if facts.voters]
    if not groups:
        # During an election, assume the best voters that could be chosen.
        members = [node for node, record in state.nodes.items() if record.role is NodeRole.MEMBER]
        eligible = [node for node in members if node not in alive or not alive[node].dial_problem]
        eligible.sort(key=lambda node: node not in alive or bool(alive[node].store_problem))
        groups = [tuple(eligible[: target_size(len(eligible), state.settings.voters)])]

    for group in groups:
        voters = Voters(state, alive, group)
        if not voters.survive_any_host():
            problem = "a takeover needs a quorum, which the loss of one more node would end"
            yield ProtectionGap(kind=GapKind.QUORUM, problem=problem, fix=voters.fix())
            return


def _readiness_gaps(situation: SchedulingContext, group: FailoverGroup) -> Iterator[ProtectionGap]:
    """Yield what the standbys report. Any of them may take over, so one that is not ready is too many."""
    for node in group.standbys:
        facts = situation.observed.nodes.get(node)
        if facts is not None and group.project in facts.unready:
            problem = f"the standby on {facts.name} could not start a service ({facts.unready[group.project]})"
            yield ProtectionGap(kind=GapKind.UNREADY, problem=problem, fix=f"change that on {facts.name}")


def _architecture_gaps(
    situation: SchedulingContext, project: FailoverProject, group: FailoverGroup
) -> Iterator[ProtectionGap]:
    """Postgres starts on another architecture's files, but indexes such as pg_trgm's can then give wrong results."""
    for spec in filter(runs_postgres, project.specs):
        copies = group_of_service(situation.state, spec.id) or group
        owner = situation.observed.nodes.get(copies.owner)
        if owner is None:
            continue

        sites = (situation.places.sites[node] for node in copies.members if node in situation.places.sites)
        nodes = [site.facts for site in sites if check_static_fit(spec, site) is None]
        if foreign := [node.name for node in nodes if node.architecture != owner.architecture]:
            yield ProtectionGap(
                kind=GapKind.ARCHITECTURE,
                problem=f"the Postgres files of {spec.name} are not safe on the architecture of {', '.join(foreign)}",
                fix=f"set `platform: linux/{image_architecture(owner.architecture)}` on it, and have three such nodes",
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
