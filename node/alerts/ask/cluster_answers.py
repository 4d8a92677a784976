"""Answers about nodes and the whole cluster. No I/O."""

from typing import Final

from node.alerts.ask.cited_statements import (
    alert_statements,
    is_current,
    metric_statement,
    newest,
    series_of,
    state_statement,
    worst,
)
from node.alerts.ask.fact_types import Facts, name_of
from node.alerts.ask.question_parser import Question, span_text
from node.alerts.ask.topics import Topic
from orca.model.alert import AlertRule
from orca.model.ask_view import Statement
from orca.model.member_view import MemberState, MemberView
from orca.model.quorum_view import QuorumRole
from orca.model.units import format_bytes, format_cpu, format_duration

NODES_MAX: Final = 8
SERVICES_MAX: Final = 20
USED_S: Final = 3600
_NODE_STATS: Final = "orca stats --since 1h --nodes"


def describe_nodes(question: Question, facts: Facts) -> list[Statement]:
    """Report the state and replicas of the named nodes, or summarize all nodes."""
    members = [one for one in facts.members if not question.nodes or one.name in question.nodes]
    found: list[Statement] = []
    if not question.nodes:
        alive = sum(one.state is MemberState.ALIVE for one in members)
        nodes = "The only node is up" if len(members) == alive == 1 else f"{alive} of {len(members)} nodes are up"
        found.append(state_statement(facts, f"{nodes}.", "members", "orca nodes"))
        members = [one for one in members if one.state is not MemberState.ALIVE]
    for one in members[:NODES_MAX]:
        found += _node(facts, one)
    return found


def _node(facts: Facts, member: MemberView) -> list[Statement]:
    states = {MemberState.ALIVE: "up", MemberState.FAILED: "unreachable", MemberState.LEFT: "out of the cluster"}
    text = f"{member.name} has been {states.get(member.state, member.state.value)}"
    span = format_duration(member.state_age_ms // 1000)
    found = [state_statement(facts, f"{text} for {span}.", f"member {member.name}", "orca nodes")]
    if member.id is None:
        return found
    replicas = [
        f"{name_of(one)}.{replica.slot + 1}"
        for one in facts.services
        for replica in one.allocations
        if replica.node == member.id and replica.desired.value == "running"
    ]
    more = f" and {len(replicas) - NODES_MAX} more" if len(replicas) > NODES_MAX else ""
    text = (
        f"Assigned replicas: {', '.join(replicas[:NODES_MAX])}{more}." if replicas else "It has no assigned replicas."
    )
    found.append(state_statement(facts, text, f"replicas on {member.name}", "orca ps"))
    for alert in facts.firing:
        if alert.node == member.id or (alert.rule is AlertRule.NODE_FAILED and alert.subject == member.name):
            found += alert_statements(alert)
    return found


def leader(facts: Facts) -> list[Statement]:
    """Report the leader and whether the cluster has a quorum."""
    group = facts.quorum
    if group is None:
        return []
    voters = [one for one in group.members if one.role in {QuorumRole.LEADER, QuorumRole.VOTER}]
    text = "The cluster has no leader." if group.leader is None else f"{facts.node_name(group.leader)} is the leader."
    found = [state_statement(facts, text, f"term {group.term}", "orca quorum")]
    if voters:
        text = f"{group.voters_alive} of {len(voters)} voters are up: {', '.join(one.name for one in voters)}."
        found.append(state_statement(facts, text, "Raft group", "orca quorum"))
    if not group.has_quorum:
        text = "Quorum is lost: running replicas continue, but no changes can be made."
        found.append(state_statement(facts, text, "Raft group", "orca quorum"))
    return found


def tolerance(facts: Facts) -> list[Statement]:
    """Report whether the cluster survives the loss of a node, and which services would be interrupted."""
    if facts.quorum is None:
        return []
    voters = sum(one.role in {QuorumRole.LEADER, QuorumRole.VOTER} for one in facts.quorum.members)
    spare = facts.quorum.voters_alive - (voters // 2 + 1)
    if len(facts.nodes) == 1:
        text = "No: the cluster has only one node that is up, so every service stops with it."
    elif spare > 0:
        text = f"The cluster keeps its quorum if {spare} of its {voters} voters {'fails' if spare == 1 else 'fail'}."
    else:
        text = f"Not a voter: with {facts.quorum.voters_alive} of {voters} up, another failure blocks all changes."
    found = [state_statement(facts, text, "Raft group", "orca quorum")]
    on_one = [name_of(one) for one in facts.services if len({r.node for r in one.allocations if r.is_ready}) == 1]
    if on_one and len(facts.nodes) > 1:
        more = f" and {len(on_one) - NODES_MAX} more" if len(on_one) > NODES_MAX else ""
        text = f"These run on one node only and would be interrupted: {', '.join(on_one[:NODES_MAX])}{more}."
        found.append(state_statement(facts, text, "replicas", "orca ps"))
    return found


def service_list(facts: Facts) -> list[Statement]:
    """List the services with their ready replicas."""
    shown = [
        f"{name_of(one)} ({'degraded, ' if facts.alerts_of(one.id) else ''}{one.ready}/{one.replicas})"
        for one in facts.services[:SERVICES_MAX]
    ]
    more = f" and {len(facts.services) - SERVICES_MAX} more" if len(facts.services) > SERVICES_MAX else ""
    text = f"{len(facts.services)} deployed: {', '.join(shown)}{more}." if shown else "No services are deployed."
    return [state_statement(facts, text, "status", "orca ls")]


def node_usage(question: Question, facts: Facts, topic: Topic) -> list[Statement]:
    """Report each node's use of a resource, starting with the node that has the least left."""
    figure, text, is_low = {
        Topic.SPACE: ("disk_free_share", "{node} has {share} of its disk space free", True),
        Topic.CERTIFICATES: (
            "certificate_left_share",
            "The certificate of {node} has {share} of its lifetime left",
            True,
        ),
        Topic.MEMORY: ("node_memory_share", "Memory usage on {node} is {share}", False),
    }.get(topic, ("node_cpu_share", "CPU usage on {node} is {share}", False))
    series = [one for one in series_of(facts, figure) if not question.nodes or one.node_name in question.nodes]
    series.sort(key=lambda one: newest(one).mean, reverse=not is_low)
    rules = {
        Topic.SPACE: (AlertRule.DISK_PRESSURE, AlertRule.STORE_PRESSURE, AlertRule.STORE_FULL),
        Topic.CERTIFICATES: (AlertRule.CERTIFICATE_ENDS, AlertRule.CERTIFICATE_REFUSED),
        Topic.MEMORY: (AlertRule.NODE_MEMORY,),
    }.get(topic, ())
    found = [one for alert in facts.firing if alert.rule in rules for one in alert_statements(alert)]
    for one in series[:NODES_MAX]:
        last = newest(one)
        sentence = text.format(share=f"{last.mean * 100:.0f}%", node=one.node_name or one.node)
        found.append(metric_statement(f"{sentence}.", one, last, _NODE_STATS))
    if not series:
        text = f"No node metrics were recorded {span_text(question.span(USED_S))}, or you have no access to them."
        found.append(state_statement(facts, text, f"no data for {figure}", "orca doctor"))
    return found


def gpus(question: Question, facts: Facts) -> list[Statement]:
    """Report the nodes that have GPUs, and their utilization."""
    found = []
    for node in [one.facts for one in facts.nodes if one.facts.gpus and question.nodes in {(), (one.facts.name,)}]:
        models = ", ".join(dict.fromkeys(one.model for one in node.gpus))
        count = "1 GPU" if len(node.gpus) == 1 else f"{len(node.gpus)} GPUs"
        found.append(state_statement(facts, f"{node.name} has {count}: {models}.", f"node {node.name}", "orca nodes"))
    for one in series_of(facts, "gpu_busy_share"):
        last = newest(one)
        text = f"GPU utilization on {one.node_name} is {last.mean * 100:.0f}%."
        found.append(metric_statement(text, one, last, _NODE_STATS))
    for alert in facts.firing:
        if alert.rule in {AlertRule.GPU_FAULT, AlertRule.GPU_HEAT, AlertRule.GPU_MEMORY}:
            found += alert_statements(alert)
    return found or [state_statement(facts, "No node reports a GPU.", "nodes", "orca nodes")]


def top_consumers(question: Question, facts: Facts, topic: Topic) -> list[Statement]:
    """Report the replicas that use the most memory or CPU."""
    figure, what = ("memory_bytes", "of memory") if topic is Topic.MEMORY else ("cpu_milli", "cores")
    current = [one for one in series_of(facts, figure) if is_current(facts, one)]
    series = sorted(current, key=lambda one: -newest(one).mean)
    found = []
    for one in series[:3]:
        last, highest = newest(one), worst([one])
        assert one.service is not None, "replica metrics have a service"
        assert highest is not None, "a non-empty series has a maximum"
        amount = format_bytes(round(last.mean)) if topic is Topic.MEMORY else format_cpu(round(last.mean))
        name = name_of(one.service)
        text = f"{name}.{(one.slot or 0) + 1} on {one.node_name} uses {amount} {what}."
        found.append(
            metric_statement(text, one, last, f"orca stats {name} --since {format_duration(question.span(USED_S))}")
        )
    return found


def counts(facts: Facts) -> list[Statement]:
    """Report the number of services and replicas."""
    ready = sum(one.ready for one in facts.services)
    wanted = sum(one.replicas for one in facts.services if not (one.is_stopped or one.is_job))
    text = f"{ready} of {wanted} desired replicas are ready across {len(facts.services)} services."
    return [state_statement(facts, text, "status", "orca status")]


def versions(facts: Facts) -> list[Statement]:
    """Report the Orca version of each node."""
    found: dict[str, list[str]] = {}
    for one in facts.nodes:
        found.setdefault(one.facts.version, []).append(one.facts.name)
    return [
        state_statement(facts, f"Orca {version} runs on {', '.join(names[:NODES_MAX])}.", "nodes", "orca version")
        for version, names in sorted(found.items())
    ]
