"""The alert and the report of a service `web` that logs some lines and exits."""

from msgspec.structs import replace

from node.alerts.diagnosis.headline import alert_headline
from node.alerts.report.builder import Readings, build_report
from orca.model.alerts.views import AlertSummary, SummaryAuthor
from tests.support.node.incidents import Incident, diagnosed_alert, diagnosis_of


def alert_with_log(output):
    incident = Incident(name="", rule="crash-loop", cause="", exit_code=1, output=tuple(output))
    alert = diagnosed_alert(incident)
    headline = alert_headline(alert, diagnosis_of(incident))
    return replace(alert, summary=AlertSummary(text=headline.text, by=SummaryAuthor.TEMPLATE))


def report_of(alert):
    return build_report(alert, Readings(at_ms=alert.last_ms, lines={alert.service: alert.output}))
