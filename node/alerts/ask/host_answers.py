"""Answers about the hosts: disks, engines, connections and clocks. No I/O."""

from collections.abc import Callable, Iterator
from typing import Final

from node.alerts.ask.cited_statements import (
    Check,
    check_statements,
    listed,
    reason_of,
    rule_statements,
    state_statement,
)
from node.alerts.ask.fact_types import Facts
from node.alerts.ask.question_parser import Question
from orca.model.alerts.ask import Statement
from orca.model.alerts.views import AlertRule
from orca.model.monitoring.doctor import NodeExamination, NodeReport
from orca.model.nodes.facts import NodeAvailability, RuntimeState
from orca.model.services.views import NodeView
from orca.model.spec.service import RuntimeKind
from orca.model.units import format_bytes, format_duration

LOW_DISK: Final = 0.1
_RUNTIMES: Final = {RuntimeKind.DOCKER: "Docker", RuntimeKind.WASM: "The Wasm runtime"}


def disks(question: Question, facts: Facts) -> list[Statement]:
    """Report the free space under each node's data directory and Docker root."""

    def check(_: NodeExamination, report: NodeReport) -> Iterator[Check]:
        for one in report.disks:
            share = one.free_bytes / max(1, one.total_bytes)
            amount = f"{format_bytes(one.free_bytes)} of {format_bytes(one.total_bytes)}"
            text = f"{report.name} has {'only ' * (share < LOW_DISK)}{share:.0%} of its disk space free"
            yield Check(f"{text}: {amount} at {one.path}", share >= LOW_DISK)
        if report.store_problem:
            yield Check(f"{report.name} cannot store changes{reason_of(report.store_problem)}", False)

    alerts = rule_statements(facts, AlertRule.DISK_PRESSURE, AlertRule.STORE_PRESSURE, AlertRule.STORE_FULL)
    return alerts + _examine(question, facts, "disk", check)


def network(question: Question, facts: Facts) -> list[Statement]:
    """Report the connections and tunnels between the nodes."""

    def check(_: NodeExamination, report: NodeReport) -> Iterator[Check]:
        name, tunnel = report.name, report.tunnel
        for peer in dict.fromkeys(one.peer for one in report.links if not one.is_good):
            kinds = listed([one.kind.value for one in report.links if one.peer == peer and not one.is_good])
            yield Check(f"{name} cannot reach {facts.node_name(peer)} over {kinds}", False)
        for problem in filter(None, (report.names_problem, "" if tunnel is None else tunnel.problem)):
            yield Check(f"On {name}{reason_of(problem)}", False)
        for path in () if tunnel is None else tunnel.paths:
            text = f"Service traffic from {name} to {facts.node_name(path.peer)} uses {path.kind.value}"
            yield Check(text + reason_of(path.problem), not path.problem)
        if all(one.is_good for one in report.links):
            peers = listed(list(dict.fromkeys(facts.node_name(one.peer) for one in report.links)))
            yield Check(f"The daemon of {name} reaches {peers}" if peers else f"{name} has no other node to reach")

    outside = state_statement(
        facts, "Not checked: connections to and from outside the cluster.", "no data", "orca doctor"
    )
    alerts = rule_statements(facts, AlertRule.TUNNEL_DOWN, AlertRule.RELAY_FULL, AlertRule.GOSSIP_SLOW)
    return [*alerts, *_examine(question, facts, "network", check), outside]


def clocks(question: Question, facts: Facts) -> list[Statement]:
    """Report how far each node's clock is from that of the responding node."""

    def check(node: NodeExamination, _: NodeReport) -> Iterator[Check]:
        assert facts.doctor is not None, "the node was examined"
        observer, offset_s = facts.node_name(facts.doctor.observation.observer), abs(node.clock_offset_ms) / 1000
        if node.name == observer:
            yield Check(f"The clock of {observer} is the reference; it was not compared with a time server")
        else:
            side = "ahead of" if node.clock_offset_ms > 0 else "behind"
            yield Check(f"The clock of {node.name} is {format_duration(offset_s)} {side} {observer}", offset_s < 1)

    return rule_statements(facts, AlertRule.CLOCK_SKEW) + _examine(question, facts, "clock", check)


def _examine(
    question: Question, facts: Facts, what: str, check: Callable[[NodeExamination, NodeReport], Iterator[Check]]
) -> list[Statement]:
    if facts.doctor is None:
        return []
    examined, checks = {one.name: one for one in facts.doctor.nodes}, list[Check]()
    for name in asked_nodes(question, facts):
        if (one := examined.get(name)) is None or one.report is None:
            checks.append(Check(f"Not checked: the {what} of {name}, which did not respond", False))
        else:
            checks += check(one, one.report)
    return check_statements(facts, checks, "node reports", "orca doctor")


def asked_nodes(question: Question, facts: Facts) -> list[str]:
    """Return the named nodes, or else those of the named services, or else all."""
    every = [one.name for one in facts.members if one.id is not None and not one.state.is_for_good]
    return list(question.nodes) or facts.nodes_of(question.services) or every


def runtimes(question: Question, facts: Facts) -> list[Statement]:
    """Report whether each node's engine responds."""
    reported = {one.facts.name: one.facts.runtimes for one in facts.nodes if one.facts.name not in facts.unreachable}
    checks = []
    for name in asked_nodes(question, facts):
        if name not in reported:
            checks.append(Check(f"Not checked: Docker on {name}, which is unreachable", False))
            continue
        engines = [_runtime(name, one) for one in reported[name] if one.kind is RuntimeKind.DOCKER]
        checks += engines or [Check(f"{name} runs without Docker")]
    return rule_statements(facts, AlertRule.RUNTIME_DOWN) + check_statements(facts, checks, "nodes", "orca nodes")


def _runtime(name: str, runtime: RuntimeState) -> Check:
    title = f"{_RUNTIMES[runtime.kind]} on {name}"
    if runtime.is_available:
        return Check(f"{title} is running, version {runtime.version or 'unknown'}")
    return Check(f"{title} is unavailable{reason_of(runtime.reason)}", False)


def node_problems(facts: Facts, names: list[str]) -> list[Statement]:
    """Report what keeps reachable nodes from running replicas or voting."""
    nodes = [one for one in facts.nodes if one.facts.name in names and one.facts.name not in facts.unreachable]
    return check_statements(facts, [check for one in nodes for check in _problems(one)], "nodes", "orca nodes")


def _problems(node: NodeView) -> Iterator[Check]:
    own = node.facts
    yield from (_runtime(own.name, one) for one in own.runtimes if not one.is_available)
    if node.availability is not NodeAvailability.ACTIVE:
        yield Check(f"{own.name} is {node.availability.value}", False)
    if own.store_problem or own.refuses_unexpectedly:
        yield Check(f"{own.name} accepts no new replicas{reason_of(own.store_problem or own.refusal)}", False)
