"""Decide whether a cluster can spare a host for a reboot, and whether that host is back. Never blocks."""

from collections.abc import Collection, Mapping

from orca.cli.servers.remote.daemon import NodeState
from orca.cli.servers.upgrade_plan import DOWN_HINT
from orca.errors import ConflictError, NotAvailableError
from orca.model.nodes.facts import NodeAvailability, NodeFacts
from orca.model.nodes.loss import LossTopic, NodeLoss
from orca.model.postgres import PostgresRole
from orca.model.services.views import StatusReply
from orca.release import check_node_release


def check_rebootable(states: Mapping[str, NodeState]) -> None:
    """Raise OrcaError unless the hosts run nodes of one cluster that hand over at a shutdown."""
    first = next(iter(states))
    for host, state in states.items():
        if not state.is_running:
            raise NotAvailableError(f"no node is running on {host}", hint=DOWN_HINT)
        if state.cluster != states[first].cluster:
            raise ConflictError(f"{first} and {host} belong to different clusters", hint="reboot one at a time")
        check_node_release(host, state.version)
        if not state.unit:
            raise ConflictError(
                f"the node on {host} does not run as root in a system unit, so it may not return after a reboot",
                hint="reboot it by hand, or stop it and run `orca up --install` as root with the same options",
            )


def check_keeps_quorum(loss: NodeLoss) -> None:
    """Raise ConflictError if the cluster needs the node for its quorum."""
    if not loss.keeps_quorum:
        raise ConflictError(
            f"the cluster cannot spare {loss.name}: it has no quorum without that node",
            hint="use three nodes or more, or add --force: nothing then fails over or changes until it is back",
        )


def describe_interruptions(loss: NodeLoss) -> list[str]:
    """Describe what stops while the node is away. Unlike its loss, a reboot keeps its data."""
    impacts = [impact for impact in loss.impacts if impact.topic in {LossTopic.SERVICE, LossTopic.PORT}]
    subjects = {
        "down until it is back": ["the quorum"] * (not loss.keeps_quorum)
        + [impact.subject for impact in impacts if impact.stays_down],
        "interrupted": [impact.subject for impact in impacts if impact.down_s and not impact.stays_down],
    }
    return [f"{effect}: {', '.join(dict.fromkeys(names))}" for effect, names in subjects.items() if names]


def stopping_node(status: StatusReply) -> str:
    """Describe a node that is still alive but on its way down; empty if there is none."""
    stopping = (node.facts for node in status.nodes if node.facts.ingress and node.facts.ingress.is_stopping)
    return next((f"the node {facts.name} is stopping" for facts in stopping), "")


def database_risk(status: StatusReply, nodes: Collection[str]) -> str:
    """Describe a replicated database on one of `nodes` that lacks a standby or a primary; empty if there is none."""
    draining = _draining(status)
    for service in status.services:
        database = service.postgres
        if database is None or not service.replicas or not any(member.node in nodes for member in database.members):
            continue
        if database.problem:
            return f"{service.id}: {database.problem}"
        for member in database.members:
            is_streaming = (
                member.role is PostgresRole.STANDBY and member.is_synchronous and member.lag_bytes is not None
            )
            if not (is_streaming or member.node == database.primary or member.node in draining):
                detail = member.problem and f" ({member.problem})"
                return f"the standby of {service.id} on {member.node_name} is not streaming{detail}"
    return ""


def project_risk(status: StatusReply, nodes: Collection[str]) -> str:
    """Describe a project with a copy on one of `nodes` that is not ready to switch over; empty if there is none.

    One that has no standby at all is no reason to wait. The plan lists it as down.
    """
    draining = _draining(status)
    for view in status.failover:
        if not any(node in nodes for node in view.members):
            continue
        if view.change or (view.problem and (view.standbys or view.has_owner_failed)):
            return f"{view.project}: {view.problem or view.change}"
        for standby in view.standbys:
            is_current = standby.is_following and standby.is_synchronous and standby.behind_since_ms is None
            if not (is_current or standby.node in draining):
                detail = standby.problem and f" ({standby.problem})"
                return f"the standby of {view.project} on {standby.node_name} has not caught up{detail}"
    return ""


def second_copy_risk(status: StatusReply) -> str:
    """Describe data beside a witness whose second copy is not current; empty if there is none."""
    if not any(node.facts.is_witness for node in status.nodes):
        return ""
    nodes = [node.facts.id for node in status.nodes]
    return database_risk(status, nodes) or project_risk(status, nodes)


def _draining(status: StatusReply) -> set[str]:
    return {node.facts.id for node in status.nodes if node.availability is NodeAvailability.DRAINING}


def lost_runtime(before: NodeFacts, now: NodeFacts) -> str:
    """Describe the runtimes that a node could use before its reboot, but not now; empty if there are none."""
    lost = sorted(_runtimes(before) - _runtimes(now))
    return f"the node {now.name} cannot use its runtime {', '.join(lost)}" if lost else ""


def _runtimes(facts: NodeFacts) -> set[str]:
    if facts.is_witness:
        return set()  # one that has been a full node gives up its engine when it restarts
    return {runtime.kind.value for runtime in facts.runtimes if runtime.is_available}
