"""Score recordings against their labels, and format the results."""

import json
import re
import statistics

from simulations.bench.system.incidents.report import diagnosed_alert, first_cause, root_service
from tests.support.hosts.webhook import is_resolution

CHECKS = ("alert", "one alert", "root", "cause", "one notification")


def root(alert):
    return alert.get("root_node") or root_service(alert) or ""


def notification_count(recording):
    return sum(not is_resolution(message) for message in recording["notifications"])


def score(incident, recording):
    """Return whether each of `CHECKS` passes. The first alert is judged, and a run stands for its scheduled service."""
    alert = diagnosed_alert(recording)
    scheduled = [
        f"{project}/{one['name']}" for project, ones in incident.projects.items() for one in ones if "schedule" in one
    ]
    found = next((one for one in scheduled if root(alert).startswith(f"{one}-")), root(alert))
    return {
        "alert": bool(alert),
        "one alert": len(recording["alerts"]) == 1,
        "root": found in incident.roots,
        "cause": first_cause(alert) in {kind.value for kind in incident.causes},
        "one notification": notification_count(recording) == 1,
    }


def describe(incident, recording):
    checks = "  ".join(f"{name}: {'ok' if passed else 'MISS'}" for name, passed in score(incident, recording).items())
    lines = [f"expected {' or '.join(kind.value for kind in incident.causes)} in {' or '.join(incident.roots)}"]
    if alert := diagnosed_alert(recording):
        after = "late" if recording["alert_after_s"] is None else f"after {recording['alert_after_s']:.0f} s"
        ids = ", ".join(one["id"] for one in recording["alerts"])
        lines.append(f"got {first_cause(alert)} in {root(alert) or 'no root'} {after}: {ids}")
    lines.append(f"notifications: {notification_count(recording)}")
    if summary := alert.get("summary"):
        lines.append(f"finding: {summary['text']}")
    said = json.dumps([alert.get(key) for key in ("summary", "causes", "evidence")])
    if incident.forbidden and re.search(incident.forbidden, said, re.IGNORECASE):
        lines.append("WARNING: the diagnosis repeats misleading log text")
    return "\n    ".join([f"{incident.name:<28}{checks}", *lines])


def totals(incidents, recordings):
    """Format the totals. An incident without a recording misses every check."""
    scores = [score(incident, recordings[incident.name]) for incident in incidents if incident.name in recordings]
    counts = {check: sum(one[check] for one in scores) for check in CHECKS}
    counts["one alert and root"] = sum(one["one alert"] and one["root"] for one in scores)
    lines = [f"{name:<20}{count:>3}/{len(incidents)}  {count / len(incidents):.0%}" for name, count in counts.items()]
    lines.append(f"notifications: {sum(map(notification_count, recordings.values()))}")
    if times := [one["alert_after_s"] for one in recordings.values() if one["alert_after_s"] is not None]:
        lines.append(f"time to the alert: median {statistics.median(times):.0f} s, longest {max(times):.0f} s")
    if failed := [incident.name for incident in incidents if incident.name not in recordings]:
        lines.append(f"could not be caused: {' '.join(failed)}")
    return "\n".join(lines)
