"""The recorded incidents on which accounts are evaluated."""

from node.alerts.report.builder import Readings, build_report
from orca.model.incident_report import IncidentReport
from simulations.bench.incidents import Incident, diagnosed_alert, read_incidents


def unseen_incidents() -> tuple[Incident, ...]:
    """Return the 30 incidents that were not used to develop the prompt."""
    return (*read_incidents("recorded_held_out")[-25:], *read_incidents("recorded_nodes")[-5:])


def report_of(incident: Incident) -> IncidentReport:
    """Return the incident's report. The recordings have no revisions or metrics."""
    alert = diagnosed_alert(incident)
    return build_report(alert, Readings(at_ms=alert.last_ms))


def names_of(incident: Incident) -> tuple[str, ...]:
    """Return the names of the incident's services and nodes."""
    return ("web", *incident.nodes.values())
