"""A fault of the database's host breaks an app on another host. It gives one alert and one notification."""

import re

import pytest

from simulations.bench.system.incidents.images import load_images
from simulations.bench.system.incidents.multi_host import runner
from simulations.bench.system.incidents.multi_host.site import Site
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import old_docker
from tests.support.hosts.webhook import webhook_channel
from tests.system.host_incidents import IMAGES, INCIDENTS

pytestmark = pytest.mark.steps
LOAD_RULES = ("gossip-slow", "gossip-false-positives", "node-memory", "disk-pressure", "clock-skew")
"""Alerts about the machine that runs the tests."""


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([old_docker()] * 3, configure=lambda host: load_images(IMAGES, host.docker)) as running:
        for rule in LOAD_RULES:
            Site(running, "n1").call("POST", "/v1/silences", {"rule": rule, "ttl_s": 3600, "reason": "busy machine"})
        yield running


@pytest.fixture(scope="module")
def messages(cluster):
    with webhook_channel(cluster) as received:
        yield received


@pytest.mark.parametrize("name", ["tunnel-blocked", "docker-stopped", "database-host-lost"])
def test_incident_gives_one_notification_that_names_its_root(cluster, messages, name):
    incident = next(one for one in INCIDENTS if one.name == name)
    site, (root,), (project,) = Site(cluster, incident.observer), incident.roots, incident.projects
    app, subject = f"{project}/api", re.compile(rf"\b{root}\b|\b{project}/")

    def alerts():
        """A busy machine may make gossip suspect another node, which is not this incident."""
        return [
            one for one in site.alerts() if one["rule"] not in LOAD_RULES and subject.search(one["summary"]["text"])
        ]

    def notified(*types):
        return [one for one in messages if one["type"] in types and subject.search(f"{one['title']} {one['message']}")]

    def with_app_errors():
        found = alerts()
        return any(f"error-surge:{app}" in (one["id"], *one.get("stands_for", ())) for one in found) and found

    runner.prepare(site, incident)
    messages.clear()
    with site.undo:
        with site.traffic(incident.traffic):
            incident.fault(site)
            wait_for(lambda: notified("failure", "warning"), "the channel is notified")
            firing = wait_for(with_app_errors, f"the errors of {app} are part of an alert")
        assert [one.get("root_node") for one in firing] == [root], firing
        assert firing[0]["causes"][0]["kind"] == incident.causes[0].value
        assert app in (firing[0].get("service"), *firing[0].get("affected", ()))
        runner.remove(site, incident)

    # Messages arrive in order, so any second notification precedes the resolution.
    wait_for(lambda: not alerts() and notified("success"), "the resolution is sent")
    sent = notified("failure", "warning", "info")
    assert len(sent) == 1, sent
    title = sent[0]["title"].partition("] ")[2]  # the prefix names the oldest node
    assert re.search(rf"\b{root}\b", title + " " + sent[0]["message"].splitlines()[0]), sent
