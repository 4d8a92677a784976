"""What is wrong with a service, or with the cluster: slow, failing, down, restarting, or merely asked after. Pure."""

from typing import Final

from node.alerts.evidence import quotable
from node.answers.facts import Facts, name_of
from node.answers.question import Question, span_text
from node.answers.sentences import ago, alerted, happened, known, measured, newest, over, series_of, worst
from node.answers.topics import Topic
from orca.model.alert import AlertRule
from orca.model.allocation import Phase
from orca.model.answer import Statement
from orca.model.event import EventKind, NodeEvent
from orca.model.ids import ServiceId
from orca.model.member_view import MemberState
from orca.model.units import format_bytes, format_cpu, format_duration
from orca.model.view import AllocationView, ServiceView

SPAN_S: Final = 3600
CHANGED_S: Final = 86_400
ALERTS_MAX: Final = 4
_NEAR: Final = 0.9
"""Of a limit: from here on it is worth a word."""
_CHANGES: Final = frozenset(
    {
        EventKind.SERVICE_DEPLOYED,
        EventKind.SERVICE_SCALED,
        EventKind.SERVICE_ROLLED_BACK,
        EventKind.SERVICE_RESTARTED,
        EventKind.SERVICE_STOPPED,
    }
)
_ENDS: Final = frozenset({EventKind.ALLOCATION_EXITED, EventKind.ALLOCATION_RESTARTING})
_FIRST: Final = {
    Topic.SLOW: (AlertRule.SLOW_ANSWERS, AlertRule.QUEUE_FULL, AlertRule.MEMORY_PRESSURE),
    Topic.ERRORS: (AlertRule.ERROR_SURGE,),
    Topic.RESTARTS: (AlertRule.OUT_OF_MEMORY, AlertRule.CRASH_LOOP, AlertRule.START_FAILED),
}
"""Alerts that answer such a question stand before others."""


def of_service(question: Question, facts: Facts, service: ServiceView) -> list[Statement]:
    """The figure that was asked for, what rules found, copies that are missing, and the last change."""
    topic, span_s = question.topic or Topic.HEALTH, question.span(SPAN_S)
    found: list[Statement] = []
    if topic is Topic.SLOW:
        found += latency(facts, service.id, span_s)
    elif topic is Topic.ERRORS:
        found += errors(facts, service.id, span_s)
    elif topic is Topic.RESTARTS:
        found += restarts(facts, service, question.span(CHANGED_S))
    found += readiness(facts, service)
    first = _FIRST.get(topic, ())
    alerts = sorted(facts.alerts_of(service.id), key=lambda one: one.rule not in first)
    for alert in alerts[:ALERTS_MAX]:
        found += alerted(alert)
    found += [over(facts, one) for one in facts.over_since(question.span_s, service.id)[:ALERTS_MAX]]
    if topic is Topic.SLOW:
        found += limits(facts, service.id) + busy_nodes(facts, service)
    found += last_change(facts, service.id, question.span(CHANGED_S))
    if not alerts:
        name = name_of(service)
        found.append(known(facts, f"No alert is about {name}.", "alerts that fire", f"orca events --service {name}"))
    return found


def latency(facts: Facts, service: ServiceId, span_s: int) -> list[Statement]:
    """How long answers took, at worst and lately."""
    name = name_of(service)
    command = f"orca stats {name} --since {format_duration(span_s)} --traffic"
    series = series_of(facts, "latency_p95_s", service=service)
    found = worst(series)
    if found is None:
        text = f"How fast {name} answers is not known: too few requests came through the proxy {span_text(span_s)}."
        return [known(facts, text, "no figure latency_p95_s", command)]
    one, point = found
    last = newest(one)
    text = (
        f"95 of 100 answers of {name} came within {_seconds(point.peak)} at worst {span_text(span_s)}, "
        f"and within {_seconds(last.mean)} when last measured, on its slowest route."
    )
    return [measured(text, one, point, command)]


def errors(facts: Facts, service: ServiceId, span_s: int) -> list[Statement]:
    """How many answers were errors, at worst."""
    name = name_of(service)
    command = f"orca stats {name} --since {format_duration(span_s)} --traffic"
    found = worst(series_of(facts, "error_share", service=service))
    if found is None:
        text = f"How often {name} answers with errors is not known: too few requests came {span_text(span_s)}."
        return [known(facts, text, "no figure error_share", command)]
    one, point = found
    share = f"{point.peak * 100:.1f} %" if point.peak else "None"
    text = f"{share} of the answers of {name} were errors (5xx) at worst {span_text(span_s)}, on any one route."
    return [measured(text, one, point, command if not point.peak else f"orca logs {name} --tail 50")]


def restarts(facts: Facts, service: ServiceView, span_s: int) -> list[Statement]:
    """How often its copies ended, and how the last one did."""
    name = name_of(service)
    events = [one for one in facts.since(span_s) if one.service == service.id and one.kind in _ENDS]
    exits = [one for one in events if one.kind is EventKind.ALLOCATION_EXITED]
    if not events:
        text = f"No copy of {name} ended or was restarted {span_text(span_s)}."
        return [known(facts, text, "events", f"orca events --service {name}")]
    last = (exits or events)[0]
    count = len(exits) or len(events)
    times = "once" if count == 1 else f"{count} times"
    code = "" if last.exit_code is None else f" with exit code {last.exit_code}"
    text = f"Copies of {name} ended {times} {span_text(span_s)}, the last time {ago(facts, last.at_ms)}{code}."
    return [happened(facts, text, last, f"orca logs {name} --tail 50")]


def readiness(facts: Facts, service: ServiceView) -> list[Statement]:
    """How many copies are ready, and what those that are not wait for."""
    name = name_of(service)
    if service.is_stopped:
        return [known(facts, f"{name} is stopped.", f"status of {name}", f"orca start {name}")]
    if service.is_job:
        return [known(facts, f"{name} is a job.", f"status of {name}", f"orca ps {name} --all")]
    if service.replicas == 1:
        text = f"The one copy of {name} is {'ready' if service.ready else 'not ready'}."
    else:
        text = f"{service.ready} of {service.replicas} copies of {name} {'is' if service.ready == 1 else 'are'} ready."
    found = [known(facts, text, f"status of {name}", f"orca ps {name}")]
    if service.ready >= service.replicas:
        return found
    why = facts.whys.get(service.id)
    waits_for = service.blocked or ("" if why is None else why.waits_for)
    if waits_for:
        text = f"Not all copies of {name} are placed: {waits_for.removesuffix('.')}."
        found.append(known(facts, text, f"placement of {name}", f"orca why {name}"))
    for copy in service.allocations:
        if copy.desired.value == "running" and not copy.is_ready and copy.reason:
            text = f"{name}.{copy.slot + 1} on {copy.node_name or facts.node_name(copy.node)} {doing(copy)}."
            found.append(known(facts, text, quotable(copy.reason), f"orca logs {name}.{copy.slot + 1} --tail 50"))
            break
    return found


def doing(copy: AllocationView) -> str:
    """What a copy does, as the end of a sentence."""
    if copy.is_ready:
        return "is ready"
    return {
        Phase.BACKOFF: "waits to be started again",
        Phase.PENDING: "waits for its turn",
        Phase.RUNNING: "runs, and is not ready",
    }.get(copy.phase, f"is {copy.phase.value}")


def limits(facts: Facts, service: ServiceId) -> list[Statement]:
    """Whether it used nearly all that it may."""
    spec, name = facts.specs.get(service), name_of(service)
    if spec is None:
        return []
    found = []
    for figure, limit, amount, what in (
        ("cpu_milli", spec.resources.cpu_milli, format_cpu, "cores"),
        ("memory_bytes", spec.resources.memory_bytes, format_bytes, "of memory"),
    ):
        highest = worst(series_of(facts, figure, service=service))
        if limit and highest is not None and highest[1].peak >= limit * _NEAR:
            used = f"{amount(round(highest[1].peak))} of the {amount(limit)}"
            text = f"A copy of {name} used {used} {what} that it may."
            found.append(measured(text, *highest, f"orca stats {name} --since 1h"))
    return found


def busy_nodes(facts: Facts, service: ServiceView) -> list[Statement]:
    """Nodes of its copies that have little left."""
    found = []
    where = {copy.node for copy in service.allocations if copy.desired.value == "running"}
    for figure, what in (("node_cpu_share", "processor"), ("node_memory_share", "memory")):
        for one in series_of(facts, figure):
            last = newest(one)
            if one.node in where and last.mean >= _NEAR:
                text = f"The {what} of {one.node_name}, where it runs, is {last.mean * 100:.0f} % in use."
                found.append(measured(text, one, last, "orca stats --since 1h --nodes"))
    return found


def last_change(facts: Facts, service: ServiceId, span_s: int) -> list[Statement]:
    """The newest thing that somebody did to it."""
    name = name_of(service)
    found = next((one for one in facts.since(span_s) if one.service == service and one.kind in _CHANGES), None)
    return [] if found is None else [_changed(facts, found, name)]


def _changed(facts: Facts, event: NodeEvent, name: str) -> Statement:
    return happened(facts, f"{name} was last changed {ago(facts, event.at_ms)}.", event, f"orca history {name}")


def of_cluster(question: Question, facts: Facts) -> list[Statement]:
    """All alerts that fire, services that are not as wanted, nodes that do not answer."""
    found: list[Statement] = []
    span_s = question.span(SPAN_S)
    if question.topic is Topic.SLOW:
        slowest = worst(series_of(facts, "latency_p95_s"))
        found += [] if slowest is None or slowest[0].service is None else latency(facts, slowest[0].service, span_s)
    elif question.topic is Topic.ERRORS:
        most = worst(series_of(facts, "error_share"))
        found += [] if most is None or most[0].service is None else errors(facts, most[0].service, span_s)
    alerts = facts.firing
    for alert in alerts[:ALERTS_MAX]:
        found += alerted(alert)
    if len(alerts) > ALERTS_MAX:
        text = f"{len(alerts) - ALERTS_MAX} more alerts fire."
        found.append(known(facts, text, "alerts that fire", "orca alerts"))
    found += [over(facts, one) for one in facts.over_since(question.span_s)[:ALERTS_MAX]]
    told = {one.service for one in alerts}
    unwell = [one for one in facts.services if is_unwell(one)]
    for service in [one for one in unwell if one.id not in told][:ALERTS_MAX]:
        found += readiness(facts, service)
    away = [one for one in facts.members if one.state in {MemberState.FAILED, MemberState.SUSPECT}]
    if away and not any(alert.rule is AlertRule.NODE_FAILED for alert in alerts):
        text = f"Nodes that do not answer: {', '.join(one.name for one in away[:8])}."
        found.append(known(facts, text, "members", "orca nodes"))
    if not found:
        count = len(facts.services)
        services = "No service is deployed" if not count else f"All {count} services have the copies that are wanted"
        text = f"{services if count != 1 else 'The one service has the copies that are wanted'}, and no alert fires."
        found.append(known(facts, text, "status and alerts", "orca status"))
    return found


def is_unwell(service: ServiceView) -> bool:
    """Whether it has fewer ready copies than wanted."""
    return service.ready < service.replicas and not (service.is_job or service.is_stopped)


def _seconds(value: float) -> str:
    return format_duration(value)
