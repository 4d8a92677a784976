"""Eight projects on one node break at the same time. Each alert says what an operator needs to hear."""

import contextlib
import json
import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from urllib.parse import urlencode

import pytest

from simulations.bench.system.incidents.bench_node import bench_node
from simulations.bench.system.incidents.images import load_images
from simulations.bench.system.incidents.project import Project
from simulations.bench.system.incidents.services import PASSWORD
from tests.support.llama_model import INSTALLED_MODEL
from tests.support.paths import ROOT
from tests.support.waiting import WaitTimeoutError, pause, until
from tests.system.everyday_incidents import IMAGES, INCIDENTS

pytestmark = [pytest.mark.steps, pytest.mark.alone]  # on a busy machine, more services are rightly called slow
TIMEOUT_S = 180
MODEL_TIMEOUT_S = 600
"""Eight summaries take a minute on two idle cores, but in a full run the unit tests share those cores."""


def deploy(node, incident):
    project = Project(node, incident.project)
    for service in incident.baseline:
        project.deploy_and_wait(service)
    project.check_traffic(incident.traffic or {})


@pytest.fixture(scope="module")
def traffic():
    """Closing it stops the clients."""
    return contextlib.ExitStack()


@pytest.fixture(scope="module")
def recordings(tmp_path_factory):
    return tmp_path_factory.mktemp("recordings")


@pytest.fixture(scope="module")
def node(traffic):
    load_images(IMAGES)
    with bench_node(SimpleNamespace(model=None, ai=())) as running, traffic:
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda incident: deploy(running, incident), INCIDENTS))

        # Requests succeed before the faults, which must not lower the shares.
        for incident in INCIDENTS:
            traffic.enter_context(Project(running, incident.project).traffic(incident.traffic or {}))
        traffic.enter_context(Project(running, "store").traffic({"api": "/items?token=hush"}))

        for incident in INCIDENTS:
            for step in incident.steps:
                Project(running, incident.project).perform(step)
        yield running


def alert_that_says(node, project, *phrases):
    """Wait until the project has one alert, whose summary, impact and facts contain all `phrases`."""
    alerts = []

    def is_said():
        pause(1)
        alerts[:] = Project(node, project).alerts()
        if len(alerts) != 1:
            return False
        text = " ".join(
            (alerts[0]["summary"]["text"], alerts[0].get("impact", {}).get("text", ""), *alerts[0]["facts"])
        )
        return all(phrase in text for phrase in phrases)

    try:
        until(is_said, f"the alert of {project} says {phrases}", TIMEOUT_S)
    except WaitTimeoutError as error:
        error.add_note(str(alerts))
        raise
    return alerts[0]


def read(node, route, alert):
    return node.get(f"/v1/alerts/{route}?{urlencode({'alert': alert['id']})}").json()


def fixes(node, alert):
    return [(remedy["action"], remedy["service"]) for remedy in read(node, "remedies", alert)["remedies"]]


def test_bad_setting_is_named_while_the_old_revision_serves(node):
    alert = alert_that_says(
        node, "login", "env.SESSION_TTL", "int()", "the error names that change", "No requests fail now."
    )
    assert "The old revision 1 still serves." in alert["impact"]["text"]
    assert fixes(node, alert) == [("rollback", "login/api")]


def test_rejected_password_fails_all_requests_and_gets_no_restart(node):
    alert_that_says(node, "billing", "password authentication failed", "All requests fail, on /items.")
    refused = node.cli("alerts", "fix", "billing/api", "--yes")
    assert refused.code == 1
    assert "Orca advises no action" in refused.err
    assert "restart" not in refused.err


def test_stopped_dependency_is_to_be_started(node):
    alert = alert_that_says(node, "cart", "cart/redis is stopped", "All requests fail")
    assert fixes(node, alert) == [("start", "cart/redis")]


def test_bad_deploy_fails_half_of_the_requests_on_one_path(node):
    alert = alert_that_says(node, "store", "grand_total", "About 50% of requests fail, only on /checkout.")
    assert "revision 2 of store/api changed" in alert["summary"]["text"]
    assert "%" not in str([alert["quotes"], alert["evidence"]])
    assert fixes(node, alert) == [("rollback", "store/api")]


def test_full_volume_is_named_with_its_size(node):
    alert = alert_that_says(node, "uploads", "its volume files (4.0 MiB, at /srv/files) is full", "All requests fail")
    assert fixes(node, alert) == []
    assert "A restart frees no space" in read(node, "remedies", alert)["reason"]


def test_exceeded_memory_limit_is_to_be_raised(node):
    alert = alert_that_says(node, "thumbs", "exceeds its memory limit of 96 MiB", "requests")
    assert fixes(node, alert) == [("raise-memory", "thumbs/api")]


def test_wait_for_a_lock_is_quoted_and_gets_no_more_replicas(node):
    alert = alert_that_says(node, "search", "search/db logs", "AccessShareLock", "wait longer than 2.5s")
    assert "still waiting for AccessShareLock" in str(alert["evidence"])
    assert fixes(node, alert) == []


def test_failed_runs_have_their_own_times_and_logs(node):
    alert = alert_that_says(node, "reports", 'column "name" does not exist', "runs have failed")
    failures = {step["text"]: step["at_ms"] for step in alert["timeline"] if step["text"].endswith(" failed")}
    assert min(failures.values()) == alert["since_ms"] < alert["last_ms"] == failures[f"{alert['subject']} failed"]
    assert fixes(node, alert) == []

    logs = [item["text"] for item in read(node, "report", alert)["evidence"] if item["section"] == "log-context"]
    assert "".join(logs).count("exporting invoices") == 1


def test_reports_show_what_happened_and_no_password(node, recordings):
    for incident in INCIDENTS:
        alerts = Project(node, incident.project).alerts()
        reports = [read(node, "report", alert) for alert in alerts]
        (recordings / f"{incident.name}.json").write_text(json.dumps({"incident": incident.name, "alerts": alerts}))
        assert re.search(incident.proof, reports[0]["markdown"])
        assert PASSWORD not in str(reports)


def test_last_seen_follows_the_errors(node):
    (first,) = Project(node, "billing").alerts()
    assert first["last_ms"] > max(event["at_ms"] for event in node.events(service="billing/api"))


def test_alerts_are_ordered_by_impact_everywhere(node):
    by_api = " ".join(alert["id"] for alert in node.get("/v1/alerts").json()["alerts"])
    by_status = " ".join(re.findall(r"! (\S+) is degraded", node.cli("status").out))
    for text in (by_api, node.cli("alerts").good().out, by_status):
        total_failures = [text.index(f"{project}/") for project in ("billing", "cart", "uploads")]
        assert max(total_failures) < text.index("store/") < text.index("login/"), text
    assert by_api.index("store/") < by_api.index("search/") < by_api.index("reports/") < by_api.index("login/")


def test_summary_says_what_is_broken_what_changed_and_what_to_do_first(node):
    summary = node.get("/v1/alerts/summary").json()
    assert all(f"{incident.project}/" in str(summary["broken"]) for incident in INCIDENTS)
    assert "cart/redis was stopped" in str(summary["changed"])
    assert summary["first_step"]["command"] == summary["broken"][0]["command"]
    assert "All requests fail" in summary["broken"][0]["text"]

    at_the_top = node.cli("alerts").good().out.partition("ALERT ")[0]
    assert all(f"{incident.project}/" in at_the_top for incident in INCIDENTS)
    answer = " ".join(node.cli("ask", "why are we getting 502s").good().out.split())
    sources = re.search(r"The 5xx errors come from ([^.]+)", answer)[1]
    assert all(f"{project}/api" in sources for project in ("billing", "cart", "uploads", "store"))


def test_fix_starts_the_dependency_and_ends_the_errors(node):
    node.cli("alerts", "fix", "cart/api", "--yes", timeout_s=240).good()
    assert Project(node, "cart").request("api", "/items") == 200


@pytest.mark.nightly
@pytest.mark.model
def test_real_model_summarizes_the_alerts_without_a_network(traffic, recordings):
    installed = os.environ[INSTALLED_MODEL]
    if not installed:
        pytest.skip("no language model is installed (orca model get)")
    traffic.close()

    offline = ["unshare", "--map-root-user", "--net", sys.executable, "-m", "simulations.bench.summaries"]
    command = [*offline, str(recordings), "--model", installed]
    done = subprocess.run(command, capture_output=True, text=True, timeout=MODEL_TIMEOUT_S, cwd=ROOT, check=False)
    assert done.returncode == 0, done.stdout + done.stderr

    sections = {section.split()[0]: section for section in re.split(r"(?m)^## ", done.stdout)[1:]}
    assert sections.keys() == {incident.name for incident in INCIDENTS}
    assert re.search(r"shown: .*cart/redis", sections["cart"]), done.stdout
    assert PASSWORD not in done.stdout
