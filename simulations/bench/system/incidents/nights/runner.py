"""Run one night, and record what Orca says about it in the morning."""

import copy
import time
from urllib.parse import urlencode

from simulations.bench.system.incidents.nights.clients import now_ms, running_clients
from simulations.bench.system.incidents.nights.definition import MORNING_S, Deploy
from simulations.bench.system.incidents.nights.site import Site
from simulations.bench.system.incidents.nights.truth import contradictions, ground_truth
from simulations.bench.system.incidents.project import Project
from simulations.bench.system.incidents.runner import SUMMARY_POLL_S, SUMMARY_TIMEOUT_S
from tests.support.waiting import pause

QUESTION = "what happened in the last hour?"
EVENING_S = 5
"""Keeps the end of the first rollouts out of the night."""


def run_night(night, nodes, interrupted):
    """Return the recording of a night. It fails soon after the event `interrupted` is set."""
    site = Site(nodes)
    _deploy_projects(site, night)
    public = [service for service, table in night.services.items() if table.get("public")]

    with running_clients(site.node, public) as failed_periods:
        pause(EVENING_S)
        began_at_ms = now_ms()
        times_ms = _follow_script(site, night, interrupted)
        morning_at_ms = now_ms()
        truth = ground_truth(night, times_ms, copy.deepcopy(failed_periods))
        # The clients go on, because an alert changes when its requests stop.
        morning = _read(site.node, began_at_ms)

    return {
        "night": night.name,
        "began_at_ms": began_at_ms,
        "morning_at_ms": morning_at_ms,
        "read_until_ms": now_ms(),
        "nodes": {name: node.id for name, node in nodes.items()},
        "truth": truth,
        "contradictions": list(contradictions(truth)),
        **morning,
    }


def _deploy_projects(site, night):
    for project, tables in night.projects.items():
        for table in tables:
            site.perform(Deploy(project, table), by="ci")
            # A job or a caller that started before its backend would fail before the night.
            if "schedule" not in table:
                site.node.wait_rollout(f"{project}/{table['name']}", "completed")
        Project(site.node, project).check_traffic({table["name"]: "/" for table in tables if table.get("public")})


def _follow_script(site, night, interrupted):
    """Perform the steps and wait for the morning. Return the real time of each step, by its `at_s`."""
    began = time.monotonic()

    def wait_until(at_s):
        if interrupted.wait(max(0, began + at_s - time.monotonic())):
            raise InterruptedError

    times_ms = {}
    for step in night.script:
        wait_until(step.at_s)
        times_ms[step.at_s] = now_ms()
        site.perform(step.event, step.by)
    wait_until(MORNING_S)
    return times_ms


def _read(node, since_ms):
    def printed(*arguments):
        finished = node.cli("alerts", *arguments, timeout_s=SUMMARY_TIMEOUT_S)
        return {"code": finished.code, "out": finished.out, "err": finished.err}

    return {
        "period_summary": _get(node, "/v1/alerts/summary", since_ms=since_ms),
        "current_summary": _get(node, "/v1/alerts/summary"),
        "alerts": _get(node, "/v1/alerts", resolved="true"),
        "answer": _get(node, "/v1/ask", question=QUESTION),
        "printed_summary": printed("summary", "--since", str(since_ms)),
        "printed_alerts": printed(),
        "events": _get(node, "/v1/events", everywhere="true", limit=1000),
        "audit": _get(node, "/v1/audit", limit=1000),
    }


def _get(node, path, **query):
    """Return a reply unmodified. While any part of it has `is_pending`, a model still writes, so ask again."""
    deadline = time.monotonic() + SUMMARY_TIMEOUT_S
    while True:
        reply = node.get(f"{path}?{urlencode(query)}", timeout_s=SUMMARY_TIMEOUT_S)
        assert reply.status == 200, f"GET {path}: {reply.text}"
        if not _is_pending(reply.json()) or time.monotonic() > deadline:
            return reply.json()
        pause(SUMMARY_POLL_S)


def _is_pending(value):
    if isinstance(value, dict):
        return value.get("is_pending") is True or _is_pending(list(value.values()))
    return isinstance(value, list) and any(map(_is_pending, value))
