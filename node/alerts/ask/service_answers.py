"""Informational answers about a service: location, uptime, version, usage and rollout. No I/O."""

from typing import Final

from node.alerts.ask.cited_statements import (
    ago,
    is_current,
    metric_statement,
    newest,
    resolved_statement,
    series_of,
    state_statement,
    worst,
)
from node.alerts.ask.data_answers import postgres
from node.alerts.ask.fact_types import Facts, name_of
from node.alerts.ask.job_answers import is_job, job
from node.alerts.ask.question_parser import Question, span_text
from node.alerts.ask.topics import Topic
from node.alerts.ask.troubleshooting import describe_state, last_change, limits, readiness
from node.core.secrets.redaction import quotable
from orca.model.alerts.ask import Statement
from orca.model.services.views import RolloutState, ServiceView
from orca.model.units import format_bytes, format_cpu, format_duration

CHANGED_S: Final = 86_400
USED_S: Final = 3600
REPLICAS_MAX: Final = 8


def describe_service(question: Question, facts: Facts, service: ServiceView) -> list[Statement]:
    """Answer a question about `service` according to its topic."""
    match question.topic:
        case Topic.WHERE:
            return where(facts, service) + postgres(facts, service)[:1]
        case Topic.PLACEMENT:
            return placement(facts, service)
        case Topic.SINCE:
            return job(facts, service) if is_job(service) else since(facts, service)
        case Topic.VERSION:
            text = f"{name_of(service)} is at revision {service.revision}: {service.workload}."
            return [state_statement(facts, text, f"status of {name_of(service)}", f"orca history {name_of(service)}")]
        case Topic.ADDRESS:
            return addresses(facts, service)
        case Topic.MEMORY | Topic.CPU:
            return usage(facts, service, question.topic, question.span(USED_S))
        case _:
            return readiness(facts, service)


def last_rollout(facts: Facts, service: ServiceView) -> list[Statement]:
    """Report the outcome of the latest rollout."""
    name, rollout = name_of(service), service.rollout
    state = {RolloutState.PROGRESSING: "is in progress", RolloutState.AWAITING: "is awaiting promotion"}
    text = f"The rollout of {name} revision {rollout.revision} {state.get(rollout.state, rollout.state.value)}"
    text += f": {quotable(rollout.message)}." if rollout.message else "."
    if rollout.is_way_back:
        text += " It rolls back a deploy that failed."
    return [state_statement(facts, text, f"rollout of {name}", f"orca history {name}")]


def where(facts: Facts, service: ServiceView) -> list[Statement]:
    """Report the node of each replica."""
    name = name_of(service)
    replicas = [one for one in service.allocations if one.desired.value == "running"]
    if not replicas:
        return [
            state_statement(facts, f"No replicas of {name} are running.", f"replicas of {name}", f"orca why {name}"),
            *readiness(facts, service),
        ]
    found = []
    for replica in replicas[:REPLICAS_MAX]:
        host = replica.node_name or facts.node_name(replica.node)
        text = f"{name}.{replica.slot + 1} is on {host} and {describe_state(replica)}."
        found.append(state_statement(facts, text, f"replica {replica.id}", f"orca ps {name}"))
    if len(replicas) > REPLICAS_MAX:
        found.append(
            state_statement(
                facts, f"{len(replicas) - REPLICAS_MAX} more are running.", f"replicas of {name}", f"orca ps {name}"
            )
        )
    return found


def placement(facts: Facts, service: ServiceView) -> list[Statement]:
    """Explain the placement of each replica, and which nodes are ineligible."""
    name, why = name_of(service), facts.whys.get(service.id)
    found = readiness(facts, service)
    if why is None:
        return found
    command = f"orca why {name}"
    for replica in why.copies[:REPLICAS_MAX]:
        text = f"{name}.{replica.slot + 1} on {replica.node_name}: {replica.reason.removesuffix('.')}."
        found.append(state_statement(facts, text, f"placement of {name}", command))
    for node in [one for one in why.nodes if one.refusal][:REPLICAS_MAX]:
        text = f"{node.name} cannot run another replica of {name}: {node.refusal.removesuffix('.')}."
        found.append(state_statement(facts, text, f"placement of {name}", command))
    return found


def since(facts: Facts, service: ServiceView) -> list[Statement]:
    """Report when the replicas, the current revision and any resolved alerts started."""
    name = name_of(service)
    found = []
    for replica in [one for one in service.allocations if one.desired.value == "running"][:REPLICAS_MAX]:
        if replica.started_at_ms is not None:
            text = f"{name}.{replica.slot + 1} started {ago(facts, replica.started_at_ms)}."
            found.append(state_statement(facts, text, f"replica {replica.id}", f"orca ps {name}"))
    text = f"The rollout of {name} revision {service.revision} started {ago(facts, service.rollout.started_at_ms)}."
    found.append(state_statement(facts, text, f"rollout of {name}", f"orca history {name}"))
    found += last_change(facts, service.id, CHANGED_S) if service.is_stopped else []
    return [resolved_statement(facts, alert) for alert in facts.resolved_since(CHANGED_S, service.id)[:2]] + found


def addresses(facts: Facts, service: ServiceView) -> list[Statement]:
    """Report the routes and ports of a service."""
    name = name_of(service)
    routes = [f"{one.domain or '*'}{one.path}" for one in service.routes]
    text = (
        f"{name} is served at {', '.join(routes)}."
        if routes
        else f"{name} has no domain, so the ingress does not expose it."
    )
    found = [state_statement(facts, text, f"routes of {name}", f"orca ps {name}")]
    spec = facts.specs.get(service.id)
    if ports := [str(one.port) for one in (() if spec is None else spec.ports)]:
        text = f"Other services of its project reach it at {service.name}, port {' and '.join(ports)}."
        found.append(state_statement(facts, text, f"spec of {name}", f"orca export {name}"))
    for replica in service.allocations:
        for one in replica.endpoints if replica.desired.value == "running" else ():
            text = f"{name}.{replica.slot + 1} serves port {one.port} at {one.host}:{one.host_port} on its node."
            found.append(state_statement(facts, text, f"replica {replica.id}", f"orca ps {name}"))
    return found[:REPLICAS_MAX]


def usage(facts: Facts, service: ServiceView, topic: Topic, span_s: int) -> list[Statement]:
    """Report the current and peak usage of each replica, and the limit."""
    name, spec = name_of(service), facts.specs.get(service.id)
    is_memory = topic is Topic.MEMORY
    figure, amount = ("memory_bytes", format_bytes) if is_memory else ("cpu_milli", format_cpu)
    what = "of memory" if is_memory else "cores"
    series = series_of(facts, figure, service=service.id)
    command = f"orca stats {name} --since {format_duration(span_s)}"
    text = f"No metrics for {name} {span_text(span_s)}."
    found = [] if series else [state_statement(facts, text, f"no data for {figure}", command)]
    for one in [one for one in series if is_current(facts, one)][:REPLICAS_MAX]:
        last, highest = newest(one), worst([one])
        assert highest is not None, "a non-empty series has a maximum"
        text = (
            f"{name}.{(one.slot or 0) + 1} uses {amount(round(last.mean))} {what}, with a peak of "
            f"{amount(round(highest[1].peak))} {span_text(span_s)}."
        )
        found.append(metric_statement(text, one, highest[1], command))
    limit = None if spec is None else spec.resources.memory_bytes if is_memory else spec.resources.cpu_milli
    text = (
        f"Each replica of {name} is limited to {amount(limit)} {what}."
        if limit
        else f"{name} has no {'memory' if is_memory else 'CPU'} limit."
    )
    found.append(state_statement(facts, text, f"spec of {name}", f"orca history {name}"))
    return found + limits(facts, service.id) + last_change(facts, service.id, CHANGED_S)
