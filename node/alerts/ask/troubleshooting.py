"""Answers about the health of a service or the cluster: latency, errors, outages and restarts. No I/O."""

from typing import Final

from node.alerts.ask.cited_statements import (
    ago,
    alert_statements,
    event_statement,
    is_current,
    listed,
    metric_statement,
    newest,
    reason_of,
    resolved_statement,
    series_of,
    state_statement,
    worst,
)
from node.alerts.ask.cluster_answers import leader
from node.alerts.ask.data_answers import postgres
from node.alerts.ask.domain_answers import blocked_routes
from node.alerts.ask.fact_types import Facts, name_of
from node.alerts.ask.host_answers import node_problems
from node.alerts.ask.job_answers import failed_jobs, is_job, job
from node.alerts.ask.question_parser import Question, span_text
from node.alerts.ask.topics import Topic
from node.alerts.rule_engine import service_of
from node.core.secrets.redaction import quotable
from orca.model.alerts.ask import Statement
from orca.model.alerts.views import AlertRule
from orca.model.events import EventKind
from orca.model.ids import ServiceId
from orca.model.nodes.members import MemberState
from orca.model.replicas.allocation import Phase
from orca.model.services.views import AllocationView, RolloutState, ServiceView
from orca.model.units import format_bytes, format_cpu, format_duration

SPAN_S: Final = 3600
CHANGED_S: Final = 86_400
ALERTS_MAX: Final = 4
_FAILING: Final = 0.05
"""The share of 5xx responses from which a health answer reports them."""
_NEAR: Final = 0.9
"""The fraction of a limit from which usage is reported."""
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
    Topic.ERRORS: (AlertRule.ERROR_SURGE, AlertRule.REQUESTS_REJECTED),
    Topic.RESTARTS: (AlertRule.OUT_OF_MEMORY, AlertRule.CRASH_LOOP, AlertRule.START_FAILED),
}
"""The alerts to list first for each topic."""
_NOTHING: Final[dict[Topic | None, str]] = {
    Topic.SLOW: "Latency is unknown: too few requests passed through the proxy.",
    Topic.ERRORS: "Error rates are unknown: too few requests passed through the proxy.",
    Topic.RESTARTS: "The recent events show no exit or restart of a service's replica.",
    Topic.LOGS: "Not checked: the logs. Name a service to have them read.",
}


def diagnose_service(question: Question, facts: Facts, service: ServiceView) -> list[Statement]:
    """Report the requested metric, alerts, unready replicas and the last change."""
    topic, span_s = question.topic or Topic.HEALTH, question.span(SPAN_S)
    found: list[Statement] = []
    if topic is Topic.SLOW:
        found += latency(facts, service.id, span_s)
    elif topic is Topic.ERRORS:
        found += errors(facts, service.id, span_s)
    elif topic is Topic.RESTARTS:
        found += restarts(facts, service, question.span(CHANGED_S))
    first = _FIRST.get(topic, ())
    alerts = sorted(facts.alerts_of(service.id), key=lambda one: one.rule not in first)
    found = [*(one for alert in alerts[:ALERTS_MAX] for one in alert_statements(alert)), *found]
    found += readiness(facts, service) + _hidden_problems(Question(services=(service.id,)), facts)
    found += node_problems(facts, facts.nodes_of([service.id]))
    for used in filter(None, map(facts.service, facts.dependencies(service.id))):
        if not is_job(used) and (used.is_stopped or is_degraded(used)):
            text = f"{name_of(service)} uses {name_of(used)}, which is {'stopped' if used.is_stopped else 'degraded'}."
            found.append(state_statement(facts, text, f"status of {name_of(used)}", f"orca ps {name_of(used)}"))
    found += [resolved_statement(facts, one) for one in facts.resolved_since(question.span_s, service.id)[:ALERTS_MAX]]
    if topic is Topic.SLOW:
        found += limits(facts, service.id) + busy_nodes(facts, service)
    found += last_change(facts, service.id, question.span(CHANGED_S))
    if not alerts:
        name = name_of(service)
        found.append(
            state_statement(facts, f"{name} has no firing alerts.", "firing alerts", f"orca events --service {name}")
        )
    return found


def _hidden_problems(question: Question, facts: Facts) -> list[Statement]:
    """Report what can be wrong while all replicas are ready and no alert is firing yet."""
    found = blocked_routes(question, facts)
    measured = [alert for alert in facts.firing if alert.impact is not None and alert.impact.failed_share is not None]
    for one in series_of(facts, "error_share"):
        if any(one.service in alert.services for alert in measured):
            continue  # the alert has the share over all nodes, which that of one node would contradict
        if one.service and question.covers(one.service) and is_current(facts, one) and newest(one).mean >= _FAILING:
            name, last = name_of(one.service), newest(one)
            text = f"{last.mean:.0%} of the responses of {name} were 5xx errors {ago(facts, last.at_s * 1000)}."
            found.append(metric_statement(text, one, last, f"orca logs {name} --tail 50"))
    for service in facts.services:
        if question.covers(service.id) and not is_job(service) and service.rollout.state is RolloutState.FAILED:
            text = f"The last rollout of {name_of(service)} failed{reason_of(service.rollout.message)}."
            found.append(state_statement(facts, text, "status", f"orca history {name_of(service)}"))
    return found[:ALERTS_MAX]


def latency(facts: Facts, service: ServiceId, span_s: int) -> list[Statement]:
    """Report the peak and latest response times."""
    name = name_of(service)
    command = f"orca stats {name} --since {format_duration(span_s)} --traffic"
    series = series_of(facts, "latency_p95_s", service=service)
    found = worst(series)
    if found is None:
        text = f"The latency of {name} is unknown: too few requests passed through the proxy {span_text(span_s)}."
        return [state_statement(facts, text, "no data for latency_p95_s", command)]
    one, point = found
    last = newest(one)
    text = (
        f"The p95 latency of {name} on its slowest route peaked at {format_duration(point.peak)} {span_text(span_s)} "
        f"and was last measured at {format_duration(last.mean)}."
    )
    return [metric_statement(text, one, point, command)]


def errors(facts: Facts, service: ServiceId, span_s: int) -> list[Statement]:
    """Report the peak error rate."""
    name = name_of(service)
    command = f"orca stats {name} --since {format_duration(span_s)} --traffic"
    found = worst(series_of(facts, "error_share", service=service))
    if found is None:
        text = f"The error rate of {name} is unknown: it received too few requests {span_text(span_s)}."
        return [state_statement(facts, text, "no data for error_share", command)]
    one, point = found
    share = f"{point.peak * 100:.1f}%"
    text = f"The 5xx error rate of {name} on its worst route peaked at {share} {span_text(span_s)}."
    return [metric_statement(text, one, point, command if not point.peak else f"orca logs {name} --tail 50")]


def traffic(facts: Facts, service: ServiceId, span_s: int) -> list[Statement]:
    """Report the current and peak request rate."""
    name = name_of(service)
    command = f"orca stats {name} --since {format_duration(span_s)} --traffic"
    by_node = series_of(facts, "answers_per_s", service=service)
    found = worst(by_node)
    if found is None:
        text = f"No request for {name} passed through the proxy {span_text(span_s)}."
        return [state_statement(facts, text, "no data for answers_per_s", command)]
    one, point = found
    rate = sum(newest(series).mean for series in by_node if is_current(facts, series))
    where = " through one node" if len(by_node) > 1 else ""
    text = f"{name} serves {rate:.1f} requests/s, with a peak of {point.peak:.1f}{where} {span_text(span_s)}."
    return [metric_statement(text, one, point, command)]


def logs(facts: Facts, service: ServiceId) -> list[Statement]:
    """Quote the log lines that were gathered for a service."""
    name = name_of(service)
    none = (
        f"No output of {name} was found."
        if service in facts.logs
        else f"Not checked: the logs of {name} could not be read."
    )
    texts = [f"{name} logged “{line}”." for line in facts.logs.get(service, ())] or [none]
    return [state_statement(facts, text, f"logs of {name}", f"orca logs {name} --tail 50") for text in texts]


def restarts(facts: Facts, service: ServiceView, span_s: int) -> list[Statement]:
    """Report how often replicas exited, and the last exit."""
    name = name_of(service)
    events = [one for one in facts.since(span_s) if one.service == service.id and one.kind in _ENDS]
    exits = [one for one in events if one.kind is EventKind.ALLOCATION_EXITED]
    if not events:
        text = f"No replica of {name} exited or restarted {span_text(span_s)}."
        return [state_statement(facts, text, "events", f"orca events --service {name}")]
    last = (exits or events)[0]
    count = len(exits) or len(events)
    times = "once" if count == 1 else f"{count} times"
    code = "" if last.exit_code is None else f" with exit code {last.exit_code}"
    text = f"Replicas of {name} exited {times} {span_text(span_s)}, most recently {ago(facts, last.at_ms)}{code}."
    return [event_statement(facts, text, last, f"orca logs {name} --tail 50")]


def readiness(facts: Facts, service: ServiceView) -> list[Statement]:
    """Report how many replicas are ready, and why the others are not."""
    name = name_of(service)
    if is_job(service):
        return job(facts, service)
    if service.restore:
        return [state_statement(facts, f"{service.restore}.", f"status of {name}", f"orca status {name}")]
    if service.is_stopped:
        return [state_statement(facts, f"{name} is stopped.", f"status of {name}", f"orca start {name}")]
    unseen = [one for one in service.allocations if one.desired.value == "running" and _is_unseen(one)]
    if unseen:
        hosts = listed(list(dict.fromkeys(facts.node_name(one.node) for one in unseen)))
        ready = sum(one.is_ready and not _is_unseen(one) for one in service.allocations)
        text = (
            f"{name} has {ready} of {service.replicas} replicas known to be ready; those on {hosts} cannot be checked."
        )
    elif not service.replicas:
        text = f"{name} is scaled to zero{' until the next request' * service.sleeps}."
    elif service.ready >= service.replicas and facts.alerts_of(service.id):
        text = f"{name} has a firing alert, although {service.ready} of {service.replicas} replicas are ready."
    elif service.replicas == 1:
        text = f"The only replica of {name} is {'ready' if service.ready else 'not ready'}."
    else:
        text = f"{name} has {service.ready} of {service.replicas} replicas ready."
    found = [state_statement(facts, text, f"status of {name}", f"orca ps {name}"), *postgres(facts, service)]
    if service.ready >= service.replicas:
        return found
    why = facts.whys.get(service.id)
    waits_for = service.blocked or ("" if why is None else why.waits_for)
    if waits_for:
        text = f"Some replicas of {name} cannot be placed: {waits_for.removesuffix('.')}."
        found.append(state_statement(facts, text, f"placement of {name}", f"orca why {name}"))
    for replica in service.allocations:
        if replica.desired.value == "running" and not replica.is_ready and replica.reason:
            host = replica.node_name or facts.node_name(replica.node)
            text = f"{name}.{replica.slot + 1} on {host} {describe_state(replica)}."
            found.append(
                state_statement(facts, text, quotable(replica.reason), f"orca logs {name}.{replica.slot + 1} --tail 50")
            )
            break
    return found


def _is_unseen(replica: AllocationView) -> bool:
    return replica.is_unknown or replica.silent_ms is not None


def describe_state(replica: AllocationView) -> str:
    """Describe a replica's state as the predicate of a sentence."""
    if _is_unseen(replica):
        return "cannot be checked, because its node or runtime is down"
    if replica.is_ready:
        return "is ready"
    return {
        Phase.BACKOFF: "is waiting to restart",
        Phase.PENDING: "is waiting to start",
        Phase.RUNNING: "is running but not ready",
    }.get(replica.phase, f"is {replica.phase.value}")


def limits(facts: Facts, service: ServiceId) -> list[Statement]:
    """Report usage that came close to a resource limit."""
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
            text = f"A replica of {name} used {used} {what} that it is allowed."
            found.append(metric_statement(text, *highest, f"orca stats {name} --since 1h"))
    return found


def busy_nodes(facts: Facts, service: ServiceView) -> list[Statement]:
    """Report heavily loaded nodes that run the service."""
    found = []
    where = {replica.node for replica in service.allocations if replica.desired.value == "running"}
    for figure, what in (("node_cpu_share", "CPU"), ("node_memory_share", "memory")):
        for one in series_of(facts, figure):
            last = newest(one)
            if one.node in where and last.mean >= _NEAR:
                text = f"It runs on {one.node_name}, where {what} usage is {last.mean * 100:.0f}%."
                found.append(metric_statement(text, one, last, "orca stats --since 1h --nodes"))
    return found


def last_change(facts: Facts, service: ServiceId, span_s: int) -> list[Statement]:
    """Report the latest user change to a service."""
    name = name_of(service)
    found = next((one for one in facts.since(span_s) if one.service == service and one.kind in _CHANGES), None)
    if found is None:
        return []
    text = f"{name} was last changed {ago(facts, found.at_ms)}."
    return [event_statement(facts, text, found, f"orca history {name}")]


def diagnose_cluster(question: Question, facts: Facts) -> list[Statement]:
    """Report firing alerts, degraded services and unreachable nodes."""
    found: list[Statement] = []
    span_s = question.span(SPAN_S)
    if question.topic is Topic.SLOW:
        slowest = worst(series_of(facts, "latency_p95_s"))
        found += [] if slowest is None or slowest[0].service is None else latency(facts, slowest[0].service, span_s)
    elif question.topic is Topic.ERRORS:
        found += _failing_services(facts, span_s)
    elif question.topic is Topic.RESTARTS:
        ended = {one.service for one in facts.since(question.span(CHANGED_S)) if one.kind in _ENDS}
        for view in [one for one in facts.services if one.id in ended and not is_job(one)][:ALERTS_MAX]:
            found += restarts(facts, view, question.span(CHANGED_S))
    if not found and question.topic in _NOTHING:
        found.append(state_statement(facts, _NOTHING[question.topic], "no data", "orca status"))
    return found + _cluster_problems(question, facts)


def _failing_services(facts: Facts, span_s: int) -> list[Statement]:
    """Name every service that returns errors. Its alert may be merged into that of its cause."""
    alerts = [name for alert in facts.firing for name in (alert.id, *alert.stands_for)]
    failing = [service_of(name) for name in alerts if name.startswith(f"{AlertRule.ERROR_SURGE.value}:")]
    measured = sorted(series_of(facts, "error_share"), key=lambda series: -max(point.peak for point in series.points))
    failing += [series.service for series in measured if is_current(facts, series) and newest(series).mean]

    services = list(dict.fromkeys(filter(None, failing)))
    found = []
    if services:
        text = f"The 5xx errors come from {listed([name_of(service) for service in services])}."
        found.append(state_statement(facts, text, "alerts and error_share", "orca alerts"))
    for service in services[:ALERTS_MAX] or [series.service for series in measured[:1] if series.service]:
        found += errors(facts, service, span_s)
    return found


def _cluster_problems(question: Question, facts: Facts) -> list[Statement]:
    found: list[Statement] = []
    alerts = facts.firing
    for alert in alerts[:ALERTS_MAX]:
        found += alert_statements(alert)
    if len(alerts) > ALERTS_MAX:
        text = f"{len(alerts) - ALERTS_MAX} more alerts are firing."
        found.append(state_statement(facts, text, "firing alerts", "orca alerts"))
    found += [resolved_statement(facts, one) for one in facts.resolved_since(question.span_s)[:ALERTS_MAX]]
    told = {service for one in alerts for service in one.services}
    unwell = [one for one in facts.services if is_degraded(one)]
    for service in [one for one in unwell if one.id not in told][:ALERTS_MAX]:
        found += readiness(facts, service)
    away = [one for one in facts.members if one.state in {MemberState.FAILED, MemberState.SUSPECT}]
    if away and not any(alert.rule is AlertRule.NODE_FAILED for alert in alerts):
        text = f"Unreachable nodes: {', '.join(one.name for one in away[:8])}."
        found.append(state_statement(facts, text, "members", "orca nodes"))
    found += leader(facts)[-1:] if facts.quorum is not None and not facts.quorum.has_quorum else []
    found += node_problems(facts, [one.name for one in facts.members])
    found += failed_jobs(facts) + _hidden_problems(question, facts)
    if stopped := [name_of(one) for one in facts.services if one.is_stopped and not is_job(one)]:
        found.append(state_statement(facts, f"Stopped services: {listed(stopped)}.", "status", "orca ls"))
    if not found:
        count = sum(not is_job(one) for one in facts.services)
        services = "No services are deployed" if not count else f"All {count} services have their desired replicas"
        text = f"{services if count != 1 else 'The only service has its desired replicas'}, and no alerts are firing."
        found.append(state_statement(facts, text, "status and alerts", "orca status"))
    return found + (working_services(facts) if alerts else [])


def working_services(facts: Facts) -> list[Statement]:
    """Report the services that are not part of any incident."""
    running = [view for view in facts.services if view.ready and not is_job(view) and not is_degraded(view)]
    names = [name_of(view) for view in running if not facts.alerts_of(view.id)]
    text = f"Ready and without an alert: {listed(names)}."
    return [state_statement(facts, text, "status", "orca ls")] if names else []


def is_degraded(service: ServiceView) -> bool:
    """Return whether `service` has fewer ready replicas than desired, or is a database with a replication problem."""
    has_problem = service.postgres is not None and bool(service.postgres.problem)
    return (service.ready < service.replicas or has_problem) and not (is_job(service) or service.is_stopped)
