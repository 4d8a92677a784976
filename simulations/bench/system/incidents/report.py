"""Score recordings against their labels, and format the results."""

import json
import re

CHECKS = ("cause", "root", "one alert", "degraded")


def diagnosed_alert(recording):
    """Return the first alert as `/v1/alerts/causes` shows it, or an empty one."""
    return recording["causes"][0].get("alert", recording["alerts"][0]) if recording["alerts"] else {}


def first_cause(alert):
    return alert["causes"][0].get("kind", "other") if alert.get("causes") else None


def root_service(alert):
    return alert.get("root_service") or alert.get("service")


def score(incident, recording):
    """Return whether each of `CHECKS` passes."""
    alert = diagnosed_alert(recording)
    degraded = {service["name"] for service in recording["status"] if service.get("degraded")}
    return {
        "cause": first_cause(alert) in {kind.value for kind in incident.causes},
        "root": root_service(alert) == f"{incident.project}/{incident.root}",
        "one alert": len(recording["alerts"]) == 1,
        "degraded": (incident.affected or incident.root) in degraded,
    }


def warnings(incident, recording):
    """Yield the problems that the score does not count."""
    alert = diagnosed_alert(recording)
    observed = json.dumps([recording[key] for key in ("logs", "events", "causes")])
    if not re.search(incident.proof, observed):
        yield f"the logs and events do not show the labelled failure ({incident.proof})"
    if alert and (listed := first_cause(recording["alerts"][0])) != first_cause(alert):
        yield f"/v1/alerts has another first cause: {listed}"


def describe(incident, recording):
    checks = "  ".join(f"{name}: {'ok' if passed else 'MISS'}" for name, passed in score(incident, recording).items())
    lines = [f"expected {' or '.join(kind.value for kind in incident.causes)} in {incident.project}/{incident.root}"]
    if alert := diagnosed_alert(recording):
        ids = ", ".join(one["id"] for one in recording["alerts"])
        lines.append(
            f"got {first_cause(alert)} in {root_service(alert)} after {recording['alert_after_s']:.0f} s: {ids}"
        )
    else:
        lines.append("no firing alert" if recording["alert_after_s"] is None else "the alert resolved before the read")
    if summary := _summary(alert):
        lines.append(f"finding: {summary['text']}")
        if prose := alert.get("prose"):
            lines.append(f"summary: {prose.get('text') or prose.get('note')}")
    lines += [f"WARNING: {warning}" for warning in warnings(incident, recording)]
    return "\n    ".join([f"{incident.name:<28}{checks}", *lines])


def totals(incidents, recordings):
    """Format the totals. An incident without a recording misses every check."""
    scores = [score(incident, recordings[incident.name]) for incident in incidents if incident.name in recordings]
    counts = {check: sum(one[check] for one in scores) for check in CHECKS}
    counts["model summary"] = sum(one["summary_after_s"] is not None for one in recordings.values())
    lines = [f"{name:<14}{count:>3}/{len(incidents)}  {count / len(incidents):.0%}" for name, count in counts.items()]
    if silent := [name for name, recording in recordings.items() if not recording["alerts"]]:
        lines.append(f"no alert: {' '.join(silent)}")
    if failed := [incident.name for incident in incidents if incident.name not in recordings]:
        lines.append(f"could not be caused: {' '.join(failed)}")
    return "\n".join(lines)


def _summary(alert):
    return alert.get("summary") or {}
