"""The incident reports on which accounts are evaluated."""

from pathlib import Path

import msgspec

from node.alerts.report.builder import Readings, build_report
from orca.errors import InvalidRequestError
from orca.model.incident_report import IncidentReport
from simulations.bench.incidents import Incident, diagnosed_alert
from simulations.bench.summaries.blind_comparison import read_json

UNSEEN_REPORTS = Path(__file__).with_name("unseen_reports.json")


class _Recording(msgspec.Struct):
    incident: str
    reports: tuple[IncidentReport, ...]


def unseen_reports() -> dict[str, IncidentReport]:
    """Return the reports of the 30 incidents that were not used to develop the prompts.

    A real node wrote them. They keep only the sections that a model reads.
    """
    return read_json(UNSEEN_REPORTS, dict[str, IncidentReport])


def recorded_reports(directory: Path) -> dict[str, IncidentReport]:
    """Return the report of each incident's first alert in `directory`. Raises OrcaError if there is none."""
    reports = {}
    for file in sorted(directory.glob("*.json")):
        recording = read_json(file, _Recording)
        if not recording.reports:
            raise InvalidRequestError(f"{file} has no report, because the incident raised no alert; record it again")
        reports[recording.incident] = recording.reports[0]
    if not reports:
        raise InvalidRequestError(f"{directory} has no recordings; write them with the incident benchmark's --record")
    return reports


def report_of(incident: Incident) -> IncidentReport:
    """Return the report of an incident that consists only of events and one service's output."""
    alert = diagnosed_alert(incident)
    lines = {alert.service: alert.output} if alert.service else {}
    return build_report(alert, Readings(at_ms=alert.last_ms, lines=lines))
