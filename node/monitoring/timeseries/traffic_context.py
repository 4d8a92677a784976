"""Connect the traffic metrics to the other nodes and to the desired state."""

from collections.abc import Callable
from dataclasses import dataclass

from consensus.state.cluster import ClusterState
from node.core.monitoring.traffic_report import TrafficReport
from node.monitoring.alert_rules import RULES
from node.monitoring.timeseries.handovers import Handover, handovers_of
from node.monitoring.timeseries.series_names import read_subject
from orca.model.alerts.custom_rules import CUSTOM_RULE_PREFIX
from orca.model.alerts.views import AlertRule
from orca.model.ids import ServiceId


@dataclass(frozen=True)
class TrafficContext:
    """`publish` gossips this node's report, and `state` returns the current desired state."""

    publish: Callable[[TrafficReport], None]
    state: Callable[[], ClusterState]

    def is_running(self, service: ServiceId) -> bool:
        """Return whether `service` exists and is meant to respond: it is not stopped or in maintenance."""
        record = self.state().services.get(service)
        return record is not None and not record.is_stopped and record.maintenance is None

    def handovers(self, service: ServiceId, now_ms: int) -> list[Handover]:
        """Return the past handovers in the project. One from a clock that was ahead would suppress alerts."""
        return [handover for handover in handovers_of(self.state(), service) if handover.ended_ms <= now_ms]

    def is_dismissed(self, figure: str, subject: str, raised_ms: int) -> bool:
        """Return whether the alert that `figure` raised at `raised_ms` was resolved by hand, or lost its service."""
        service = read_subject(subject).service
        if service is None or not self.is_running(service):
            return True
        if figure.startswith(CUSTOM_RULE_PREFIX):
            alert = f"{AlertRule.OWN.value}:{service}#{figure.removeprefix(CUSTOM_RULE_PREFIX)}"
        else:
            alert = next(f"{one.rule.value}:{service}" for one in RULES if figure in one.figures)
        mark = self.state().alert_marks.get(alert)
        return mark is not None and mark.resolved is not None and mark.resolved.at_ms >= raised_ms
