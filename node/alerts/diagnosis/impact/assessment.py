"""Word the impact of an incident, and order alerts by it. No I/O."""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from node.alerts.diagnosis.impact.measurement import Traffic
from node.alerts.diagnosis.incident_grouping import is_diagnosable
from node.alerts.diagnosis.observations import Observation
from node.alerts.templates import listed
from node.core.secrets.redaction import quotable
from node.monitoring.alert_rules import SPECS
from node.monitoring.alert_rules.services import ERROR_SHARE, LATENCY_P95
from orca.model.alerts.views import AlertImpact, AlertRule, AlertView
from orca.model.events import NodeEvent, Severity
from orca.model.ids import ServiceId, SpecRevision, display_name
from orca.model.units import WallMs, format_duration

PATHS_MAX: Final = 3
RUNNING_MS: Final = 60_000
SLOW_HARM: Final = 0.4
"""The harm of a slow request, where that of a failed one is 1."""
DOWN_HARM: Final = 0.5
"""The harm of a service that is down and gets no requests through the proxy, such as a worker."""
_OUTAGES: Final = frozenset({AlertRule.DATABASE_DOWN, AlertRule.FAILOVER_DOWN})
_OF_REQUESTS: Final = frozenset({AlertRule.ERROR_SURGE, AlertRule.SLOW_ANSWERS})


def harmed_services(alert: AlertView) -> tuple[ServiceId, ...]:
    """Return the services whose failures are the alert's doing. A late backup, for example, has none."""
    can_harm = is_diagnosable(alert) or alert.affected or alert.rule in _OUTAGES
    return alert.services if can_harm else ()


def with_impact(
    alert: AlertView,
    traffic: Mapping[ServiceId, Traffic],
    observed: Mapping[ServiceId, Observation],
    stranded: Collection[ServiceId] = (),
    events: Iterable[NodeEvent] = (),
) -> AlertView:
    """Add the impact to a firing alert. The fault of a host keeps the `stranded` services from running."""
    services = harmed_services(alert)
    measured = [service for service in services if service in traffic and traffic[service].is_recent]
    down = [service for service in services if service in stranded or _is_down(observed.get(service))]

    impact = AlertImpact(text="")
    if measured:
        worst = max(measured, key=lambda service: _harm_of_requests(traffic[service]))
        requests = "requests" if worst == alert.service else f"requests to {display_name(worst)}"
        times = traffic[worst].times
        is_over = alert.is_recovering and times.last_ms > times.last_bad_ms  # its share is that of the past
        impact = _of_requests(requests, Traffic() if is_over else traffic[worst])
        alert = _with_current_figures(alert, traffic[worst], events)

    sentences = [impact.text]
    if down:
        names = listed([display_name(service) for service in down])
        sentences.append(f"No replica of {names} is ready.")

    # Such an alert stays open for a while, in case the failure recurs.
    seen = observed.get(alert.service) if alert.service and SPECS[alert.rule].calm_s else None
    is_running_again = seen is not None and alert.last_ms < seen.ready_ms < seen.now_ms - RUNNING_MS
    if is_running_again:
        sentences.append(f"{alert.subject} has been running for over a minute since it last failed.")

    serving_revision = None
    if services and alert.root_service is not None and alert.root_service in observed:
        serving_revision, sentence = _old_revision(observed[alert.root_service])
        sentences.append(sentence)

    text = " ".join(filter(None, sentences))
    if not text:
        return alert
    impact = replace(impact, text=text, is_down=bool(down), serving_revision=serving_revision)
    return replace(alert, impact=replace(impact, is_running_again=is_running_again))


def by_impact(alerts: Iterable[AlertView]) -> list[AlertView]:
    """Sort firing alerts by their harm to users, and then by severity. Equal ones keep their order."""

    def rank(alert: AlertView) -> tuple[float, bool, bool]:
        # Without any measured harm, an unknown impact is worse than one that is known to be none.
        return -harm_of(alert), alert.severity is not Severity.ERROR, alert.impact is not None

    return sorted(alerts, key=rank)


def harm_of(alert: AlertView) -> float:
    """Return 1 if every request fails, down to 0 if no harm to users is known."""
    if alert.impact is None:
        return 0.0
    return max(_harm_of_requests(alert.impact), DOWN_HARM if alert.impact.is_down else 0.0)


def _harm_of_requests(shares: Traffic | AlertImpact) -> float:
    return max(shares.failed_share or 0.0, shares.slow_share * SLOW_HARM)


def _is_down(seen: Observation | None) -> bool:
    return seen is not None and seen.is_down and not seen.view.ready and not seen.is_stopped


def _of_requests(requests: str, traffic: Traffic) -> AlertImpact:
    failed_share = _rounded(traffic.failed_share)
    slow_share = _rounded(traffic.slow_share)
    paths = tuple(sorted(traffic.failing_paths[:PATHS_MAX]))

    sentences = []
    if failed_share:
        how = f" with status {listed([str(status) for status in traffic.statuses])}" if traffic.statuses else ""
        sentences.append(f"{_amount(failed_share)} {requests} fail{how}{_where(paths, traffic)}.")
    if slow_share > failed_share:
        sentences.append(f"{_amount(slow_share)} {requests} wait longer than {format_duration(LATENCY_P95.warn)}.")
    if not sentences:
        sentences.append(f"No {requests} fail now.")
    if traffic.uncounted_nodes:
        nodes = "1 node" if traffic.uncounted_nodes == 1 else f"{traffic.uncounted_nodes} nodes"
        sentences.append(f"The requests through {nodes} could not be counted.")
    return AlertImpact(text=" ".join(sentences), failed_share=failed_share, slow_share=slow_share, failing_paths=paths)


def _rounded(share: float) -> float:
    """Round so that a steady fault keeps its figure and its place in the list. Only 0 and 1 are exact."""
    if share in {0.0, 1.0}:
        return share
    if 0.1 <= share <= 0.9:
        return round(share * 20) / 20
    return min(0.99, max(0.01, round(share, 2)))


def _amount(share: float) -> str:
    if share == 1:
        return "All"
    return "Up to 1% of" if share <= 0.01 else f"About {share:.0%} of"


def _where(paths: tuple[str, ...], traffic: Traffic) -> str:
    if not paths:
        return ""
    if len(paths) < len(traffic.failing_paths) or not traffic.has_all_paths:
        return f", including those for {listed(paths)}"
    return f", on {listed(paths)}" if traffic.failed_share == 1 else f", only on {listed(paths)}"


def _old_revision(seen: Observation) -> tuple[SpecRevision | None, str]:
    """Return the revision that serves in place of the failing one, if any, and a sentence about it."""
    ready = [replica.revision for replica in seen.view.allocations if replica.is_ready]
    old = [revision for revision in ready if revision < seen.revision]
    if old:
        partly = "" if len(old) >= seen.view.replicas else f" on {len(old)} of {seen.view.replicas} replicas"
        return max(old), f"The old revision {max(old)} still serves{partly}."
    return None, ""


def _with_current_figures(alert: AlertView, traffic: Traffic, events: Iterable[NodeEvent]) -> AlertView:
    """Replace the time and drop the share of the event that raised the alert, which would contradict the impact."""
    if alert.rule not in _OF_REQUESTS:
        return alert
    shares = (event for event in events if event.service == alert.service and event.figure == ERROR_SHARE.figure)
    outdated = {quotable(event.message) for event in shares}
    without_share = f"{alert.subject}: too many responses were 5xx errors recently"
    quotes = dict.fromkeys(without_share if quote in outdated else quote for quote in alert.quotes)
    return replace(alert, quotes=tuple(quotes), last_ms=WallMs(max(alert.last_ms, traffic.times.last_bad_ms)))
