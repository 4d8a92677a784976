"""Answers about nodes and the whole cluster. No I/O."""

from typing import Final

from node.alerts.ask.cited_statements import (
    Check,
    alert_statements,
    check_statements,
    is_current,
    listed,
    metric_statement,
    newest,
    series_of,
    state_statement,
    worst,
)
from node.alerts.ask.fact_types import Facts, name_of
from node.alerts.ask.host_answers import asked_nodes, node_problems
from node.alerts.ask.question_parser import Question
from node.alerts.ask.topics import Topic
from orca.model.alerts.ask import Statement
from orca.model.alerts.views import AlertRule
from orca.model.events import Severity
from orca.model.nodes.loss import LossTopic, NodeLoss
from orca.model.nodes.members import MemberState, MemberView
from orca.model.nodes.quorum import QuorumRole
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
    names = asked_nodes(question, facts)
    for alert in facts.firing:
        hosts = [facts.node_name(one) for one in (alert.node, *alert.nodes) if one is not None]
        is_of_node = alert.service is None or bool(alert.root_node) or bool(question.nodes)
        if is_of_node and any(one in names for one in (*hosts, alert.root_node, alert.subject)):
            found += alert_statements(alert, has_cause=bool(question.nodes))
    return node_problems(facts, names) + found


def _node(facts: Facts, member: MemberView) -> list[Statement]:
    states = {MemberState.ALIVE: "up", MemberState.FAILED: "unreachable", MemberState.LEFT: "out of the cluster"}
    text = f"{member.name} has been {states.get(member.state, member.state.value)}"
    span = format_duration(member.state_age_ms // 1000)
    found = [state_statement(facts, f"{text} for {span}.", f"member {member.name}", "orca nodes")]
    if member.id is None:
        return found
    replicas = [
        f"{name_of(one)}.{replica.slot + 1}{'' if replica.is_ready else ' (not ready)'}"
        for one in facts.services
        for replica in one.allocations
        if replica.node == member.id and replica.desired.value == "running" and not one.is_job
    ]
    replicas.sort(key=lambda one: not one.endswith(")"))
    more = f" and {len(replicas) - NODES_MAX} more" if len(replicas) > NODES_MAX else ""
    text = (
        f"Replicas on {member.name}: {', '.join(replicas[:NODES_MAX])}{more}."
        if replicas
        else f"{member.name} has no replicas."
    )
    found.append(state_statement(facts, text, f"replicas on {member.name}", "orca ps"))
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


def tolerance(question: Question, facts: Facts) -> list[Statement]:
    """Report whether the cluster survives the loss of a node, and which services would be interrupted."""
    if facts.quorum is None:
        return []
    voters = [one.name for one in facts.quorum.members if one.role in {QuorumRole.LEADER, QuorumRole.VOTER}]
    spare = facts.quorum.voters_alive - (len(voters) // 2 + 1)
    up = f"{facts.quorum.voters_alive} of {len(voters)} voters are up"
    losses = [one for one in (facts.loss.nodes if facts.loss else ()) if one.name in (question.nodes or [one.name])]
    leaving = [one for one in losses if one.is_alive and question.nodes]
    if len(facts.nodes) == 1:
        text = "Not safe: the cluster has only one node that is up, so every service stops with it."
    elif any(not one.keeps_quorum for one in leaving) or sum(one.name in voters for one in leaving) > max(0, spare):
        names = listed([one.name for one in leaving])
        text = f"Not safe: {up}, and without {names} the cluster has no quorum, so nothing can fail over or change."
    elif spare > 0:
        text = (
            f"The cluster keeps its quorum if {spare} of its {len(voters)} voters {'fails' if spare == 1 else 'fail'}."
        )
    else:
        text = f"The cluster cannot spare a voter: {up}, and without a quorum nothing can fail over or be deployed."
    found = [state_statement(facts, text, "Raft group", "orca quorum")]
    checks = []
    for node in losses:
        if question.is_node_returning:
            checks += _interruptions(node)
            continue
        checks.append(Check(f"If {node.name} is lost: {node.summary}", node.severity is Severity.INFO))
        subjects = [name_of(one) for one in question.services]
        impacts = [one for one in node.impacts if one.subject in subjects or (question.nodes and not subjects)]
        checks += [
            Check(f"Without {node.name}, {one.subject}: {one.message}", one.severity is Severity.INFO)
            for one in impacts
        ]
    command = f"orca doctor --if-lost {question.nodes[0]}" if len(question.nodes) == 1 else "orca doctor --if-lost"
    found += check_statements(facts, checks, "prediction", command)
    if question.is_node_returning:
        found.append(state_statement(facts, "A reboot or a drain keeps the data in volumes.", "prediction", command))
    elif leaving:
        text = "The prediction is for the sudden loss of one node with its disk. A restart or a drain keeps the data."
        found.append(state_statement(facts, text, "prediction", command))
    return found


def _interruptions(node: NodeLoss) -> list[Check]:
    """Return what stops while a node is away with its disk intact."""
    impacts = [impact for impact in node.impacts if impact.topic in {LossTopic.SERVICE, LossTopic.PORT}]
    down = list(dict.fromkeys(impact.subject for impact in impacts if impact.stays_down))
    brief = list(dict.fromkeys(impact.subject for impact in impacts if impact.down_s and impact.subject not in down))

    checks = []
    if down:
        checks.append(Check(f"Down until {node.name} is back: {listed(down)}", False))
    if brief:
        checks.append(
            Check(f"Without {node.name}, down for about {format_duration(node.down_s)}: {listed(brief)}", False)
        )
    for impact in node.impacts:
        if impact.topic is LossTopic.ADDRESS and impact.severity is not Severity.INFO:
            checks.append(Check(f"Without {node.name}, {impact.subject}: {impact.message}", False))
    return checks or [Check(f"Every service keeps running while {node.name} is away")]


def notifications(_: Question, facts: Facts) -> list[Statement]:
    """Report the notification channels, and whether deliveries are pending or failing."""
    if facts.channels is None:
        return []
    checks = [
        Check(
            f"Pending or failed notifications of the channel {one.name}: {one.waiting}; no test was sent",
            not one.waiting,
        )
        for one in facts.channels.channels
    ]
    none = Check("No channel is set up, so nobody is notified of alerts")
    return check_statements(facts, checks or [none], "channels", "orca alerts")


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
        Topic.CERTIFICATES: (
            "certificate_left_share",
            "The node certificate of {node} has {share} of its lifetime left",
            True,
        ),
        Topic.MEMORY: ("node_memory_share", "Memory usage on {node} is {share}", False),
    }.get(topic, ("node_cpu_share", "CPU usage on {node} is {share}", False))
    names = asked_nodes(question, facts)
    series = [one for one in series_of(facts, figure) if one.node_name in names and is_current(facts, one)]
    series.sort(key=lambda one: newest(one).mean, reverse=not is_low)
    rules = {
        Topic.CERTIFICATES: (AlertRule.CERTIFICATE_ENDS, AlertRule.CERTIFICATE_REFUSED),
        Topic.MEMORY: (AlertRule.NODE_MEMORY,),
    }.get(topic, ())
    found = [one for alert in facts.firing if alert.rule in rules for one in alert_statements(alert)]
    for one in series[:NODES_MAX]:
        last = newest(one)
        sentence = text.format(share=f"{last.mean * 100:.0f}%", node=one.node_name or one.node)
        found.append(metric_statement(f"{sentence}.", one, last, _NODE_STATS))
    if missing := [name for name in names if all(one.node_name != name for one in series)]:
        text = f"Not checked on {listed(missing)}: there are no recent node metrics, or you have no access to them."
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
