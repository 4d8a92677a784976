"""Cause one incident, check that it took effect, and record what the cluster says about it."""

import contextlib
import re
import time
from collections import Counter
from urllib.parse import urlencode

from tests.support.hosts.cluster import wait_for
from tests.support.waiting import WaitTimeoutError, pause, until

ALERT_TIMEOUT_S = 100.0
SETTLE_S = 20.0
SUMMARY_TIMEOUT_S = 600.0
RECOVERY_S = 15.0
POLL_INTERVAL_S = 2.0
FAILED_REQUESTS_MIN = 5


def prepare(site, incident):
    """Deploy the working projects."""
    for name, value in incident.secrets.items():
        site.set_secret(name, value)
    for project, services in incident.projects.items():
        for service in services:
            site.deploy(project, service)
            if "schedule" not in service:
                site.wait_deployed(f"{project}/{service['name']}")
    for target in incident.traffic.items():
        wait_for(lambda target=target: site.request(*target) == 200, f"{target} returns 200")


def close_alerts(site):
    """Resolve by hand what outlasts the previous incident's repair, as an operator would."""
    with contextlib.suppress(WaitTimeoutError):
        until(lambda: not site.alerts(), "the alerts resolve", RECOVERY_S)
    for alert in site.alerts():
        site.send("POST", "/v1/alerts/resolve", {"alerts": [alert["id"]], "reason": "repaired"})


def remove(site, incident):
    for service in reversed(site.services(incident.projects)):
        site.send("DELETE", f"/v1/services/{service['id']}")


def cause(site, incident, messages, poll):
    """Return the recording of an incident, and repair the hosts. `poll` returns the site's recent alerts."""
    earlier = {(alert["id"], alert["since_ms"]) for alert in site.alerts()}

    def own(alerts):
        return [one for one in alerts if (one["id"], one["since_ms"]) not in earlier and _concerns(incident, one)]

    with site.undo, site.traffic(incident.traffic) as statuses:
        began, fault_at_ms = time.monotonic(), int(time.time() * 1000)
        incident.fault(site)
        alert_after_s = _wait_for_diagnosis(lambda: own(poll(site)), began, incident.duration_s)
        firing = site.alerts()
        recording = {
            "incident": incident.name,
            "truth": incident.truth,
            "expected": {"roots": incident.roots, "causes": [kind.value for kind in incident.causes]},
            "fault_at_ms": fault_at_ms,
            "read_at_ms": int(time.time() * 1000),
            "alert_after_s": alert_after_s,
            "alerts": own(firing),
            "other_alerts": [one for one in firing if not own([one])],
            "notifications": [one for one in messages if one["at_ms"] >= fault_at_ms and _mentions(incident, one)],
            "responses": {service: Counter(found) for service, found in statuses.items()},
            **_read(site, incident, own(firing)),
        }
    return {**recording, "unproven": list(_missing_effects(incident, recording))}


def _concerns(incident, alert):
    """A host's fault runs alone, so every new alert counts against it."""
    services = [alert.get("service"), alert.get("root_service"), *alert.get("affected", ())]
    return incident.is_host_fault or any(one.partition("/")[0] in incident.projects for one in services if one)


def _mentions(incident, message):
    text = message["title"] + message["message"]
    return incident.is_host_fault or any(f"{project}/" in text for project in incident.projects)


def _wait_for_diagnosis(alerts, began, duration_s):
    """Wait until the diagnosis has settled, and return the time to the first alert."""
    while not alerts():
        if time.monotonic() - began > ALERT_TIMEOUT_S:
            return None
        pause(POLL_INTERVAL_S)
    alert_after_s = time.monotonic() - began
    pause(max(SETTLE_S, duration_s - alert_after_s))
    while time.monotonic() - began < SUMMARY_TIMEOUT_S:
        if not any(one.get("summary", {}).get("is_pending") for one in alerts()):
            break
        pause(POLL_INTERVAL_S)
    return alert_after_s


def _read(site, incident, alerts):
    def get(path, **query):
        return site.send("GET", f"{path}?{urlencode(query)}")

    def events(**query):
        return get("/v1/events", everywhere="true", limit=300, **query).json().get("events", [])

    status = site.services(incident.projects)
    ids = [service["id"] for service in status]
    return {
        "causes": [get("/v1/alerts/causes", alert=alert["id"]).json() for alert in alerts],
        "status": status,
        "nodes": get("/v1/nodes").json(),
        "history": {one: get(f"/v1/services/{one}/history").json() for one in ids},
        "events": events() if incident.is_host_fault else [event for one in ids for event in events(service=one)],
        "logs": {one: get("/v1/logs", service=one, tail=300).text.splitlines() for one in ids},
    }


def _missing_effects(incident, recording):
    if not re.search(incident.proof, "\n".join(line for log in recording["logs"].values() for line in log)):
        yield f"no log line matches {incident.proof!r}"
    for service, counts in recording["responses"].items():
        if counts.total() - counts[200] < FAILED_REQUESTS_MIN:
            yield f"{service} kept responding: {dict(counts)}"
