"""The real language model summarizes Isso's broken release, on a host that reaches only its registry."""

import os
import re
import shutil
from pathlib import Path

import pytest

from tests.support.apps.sites import PASSWORD_MARK, Comments
from tests.support.apps.updates import push_isso
from tests.support.browser import running_browser
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.network import entered
from tests.support.llama_model import INSTALLED_MODEL
from tests.system.dashboard.page import Page

pytestmark = [pytest.mark.nightly, pytest.mark.alone, pytest.mark.browser, pytest.mark.model]

ERROR = "unable to open database file"
CHANGED_FILE = "isso.cfg"
CREATE_DATABASE = "touch $(sed -n 's/^dbpath = //p' /config/isso.cfg)"
"""It logs a second error, which the finding does not quote."""


@pytest.fixture(scope="module")
def model():
    if not os.environ[INSTALLED_MODEL]:
        pytest.skip("no language model is installed (orca model get)")
    return Path(os.environ[INSTALLED_MODEL])


@pytest.fixture(scope="module")
def cluster(model):
    def install_model(host):
        directory = host.path("/var/cache/orca/models")
        directory.mkdir(parents=True)
        shutil.copy(model, directory)

    with running_cluster([current_docker()], has_registry=True, configure=install_model) as running:
        push_isso(running, 1, CREATE_DATABASE)
        yield running


@pytest.fixture(scope="module")
def alert(cluster):
    (host,) = cluster.hosts
    site = Comments(cluster)
    site.install()
    site.prepare(2, is_broken=True)
    assert site.shell("orca deploy").code == 1

    def crash_loop():
        return next((one["id"] for one in host.get("/v1/alerts")["alerts"] if one["rule"] == "crash-loop"), None)

    return wait_for(crash_loop, "Isso has an alert")


def test_command_prints_the_summary_under_the_finding(cluster, alert, model):
    shown = cluster.orca("alerts", "explain", alert).out

    finding, name, summary = re.split(r"Summary by the model (\S+):\n", shown)
    assert model.name.startswith(name)
    assert ERROR in " ".join(finding.split())
    assert CHANGED_FILE in finding
    assert "comments/isso" in summary.partition("rule crash-loop")[0], shown
    assert PASSWORD_MARK not in shown


def test_alert_page_shows_the_summary(cluster, alert, model):
    (host,) = cluster.hosts
    link = host.json("web")["url"]
    with entered(f"/run/netns/{host.network.name}"), running_browser() as driver:
        page = Page(driver)
        page.load(link)
        page.click("Crash loop: comments/isso")

        (summary,) = wait_for(lambda: page.texts(".headline .model-summary:has(.model)"), "the model has finished")

        assert model.name.startswith(re.search(r"Summary by the model ([^\s:]+)", summary)[1])
        assert "comments/isso" in summary
        assert PASSWORD_MARK not in page.see("main", "Export Markdown")
        assert page.problems() == []
