"""Cause one incident and record what the node's API says about it."""

import contextlib
import dataclasses
import functools
import time
from urllib.parse import urlencode

from simulations.bench.system.incidents.outside import running_outside
from simulations.bench.system.incidents.project import POLL_INTERVAL_S
from tests.support.waiting import pause

ALERT_TIMEOUT_S = 120.0
SETTLE_S = 20.0
ERROR_SURGE_S = 50.0
"""Minimum duration of an incident with traffic, so that the clients of a crashing service can raise alerts too."""
SUMMARY_TIMEOUT_S = 300.0
SUMMARY_POLL_S = 5.0
"""Each poll diagnoses all alerts, which takes CPU time from the model."""


def run_incident(project, incident):
    """Return the recording of an incident, and remove its services."""
    paths = incident.traffic or {}
    with contextlib.ExitStack() as stack:
        container = stack.enter_context(running_outside(incident.outside))
        project = dataclasses.replace(project, outside_container=container)
        stack.callback(project.remove)
        _deploy_baseline(project, incident)

        with project.traffic(paths if incident.healthy_s else {}):
            pause(incident.healthy_s)
            for step in incident.steps:
                project.perform(step, incident.deadline)

        with project.traffic(paths):
            return _observe(project, incident)


def _observe(project, incident):
    timings = wait_for_diagnosis(project, has_traffic=bool(incident.traffic))
    recording = {"incident": incident.name, **timings, **_read(project)}
    recording["alerts_at_end"] = project.alerts(include_resolved=True)
    return recording


def _deploy_baseline(project, incident):
    for name, value in (incident.secrets or {}).items():
        project.set_secret(name, value)

    redeployed = {service["name"] for service in incident.deployed}
    for service in incident.baseline:
        project.deploy_and_wait(service)
        if incident.deadline and service["name"] in redeployed:
            # Shorten the deadline now, so that the fault is the only change in the faulty revision.
            project.deploy_and_wait(service, incident.deadline)
    project.check_traffic(incident.traffic or {})
    alerts = [alert["id"] for alert in project.alerts()]
    assert not alerts, f"alerts fire before the fault: {alerts}"


def wait_for_diagnosis(project, *, has_traffic):
    """Wait for the first alert, and until the diagnosis has settled. Return the timings."""
    broken_at = time.monotonic()
    while not project.alerts():
        if time.monotonic() - broken_at > ALERT_TIMEOUT_S:
            return {"alert_after_s": None, "summary_after_s": None}
        pause(POLL_INTERVAL_S)
    alerted_at = time.monotonic()
    settled_at = max(alerted_at + SETTLE_S, broken_at + ERROR_SURGE_S if has_traffic else 0)
    summary_after_s = None
    while (now := time.monotonic()) < alerted_at + SUMMARY_TIMEOUT_S:
        alerts = project.alerts()
        summaries = [alert["summary"] for alert in alerts if alert.get("summary")]
        if summary_after_s is None and any(alert.get("prose", {}).get("text") for alert in alerts):
            summary_after_s = now - alerted_at
        if now >= settled_at and not any(summary.get("is_pending") for summary in summaries):
            break
        pause(SUMMARY_POLL_S)
    return {"alert_after_s": alerted_at - broken_at, "summary_after_s": summary_after_s}


def _read(project):
    get = functools.partial(project.node.get, timeout_s=SUMMARY_TIMEOUT_S)
    alerts = project.alerts()
    status = project.services()
    ids = [service["id"] for service in status]
    return {
        "alerts": alerts,
        "causes": [get("/v1/alerts/causes?" + urlencode({"alert": alert["id"]})).json() for alert in alerts],
        "reports": [get("/v1/alerts/report?" + urlencode({"alert": alert["id"]})).json() for alert in alerts],
        "remedies": [get("/v1/alerts/remedies?" + urlencode({"alert": alert["id"]})).json() for alert in alerts],
        "status": status,
        "specs": {one: get(f"/v1/services/{one}").json().get("spec") for one in ids},
        "history": {one: get(f"/v1/services/{one}/history").json() for one in ids},
        "events": {one: project.node.events(service=one) for one in ids},
        "logs": _logs(project),
    }


def _logs(project):
    ids = [service["id"] for service in project.services()]
    return {one: project.node.get(f"/v1/logs?service={one}&tail=200").text.splitlines() for one in ids}
