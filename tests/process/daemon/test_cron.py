"""Scheduled services on a real node. Each run is a job with output."""

import re
import signal
from typing import Any

import pytest

from tests.process.daemon import short_timers
from tests.support.daemon import Node, running_node
from tests.support.image_app import App
from tests.support.images import WEB_IMAGE, ensure_image
from tests.support.waiting import pause, until

pytestmark = [pytest.mark.docker, pytest.mark.long]
SPEC = f"""
[[service]]
name = "tick"
image = "{WEB_IMAGE}"
pull = "never"
command = ["sh", "-c", "echo run of $WHAT"]
schedule = "* * * * *"
[service.env]
WHAT = "tick"
"""


def runs(node: Node) -> list[Any]:
    return [one for one in node.get("/v1/services").json()["services"] if one["name"].startswith("tick-")]


def skip_to_next_minute(node):
    node.process.send_signal(signal.SIGUSR1)


@pytest.fixture
def node():
    ensure_image()
    with running_node(program=short_timers.PROGRAM) as made:
        yield made


@pytest.fixture
def app(tmp_path):
    made = App(tmp_path / "app")
    yield made
    made.clean()


def test_scheduled_service_runs_only_at_its_scheduled_time(node):
    skip_to_next_minute(node)
    pause(1.5)  # into the new minute, so that exactly one run is due after the next skip
    done = node.cli("deploy", node.file("tick.toml", SPEC)).good()
    assert "tick" in done.out
    status = node.cli("status", "tick").good().out
    assert "runs at * * * * * (UTC)" in status
    assert re.search(r"Next run: +\d{4}-\d\d-\d\d \d\d:\d\d UTC, in ", status)
    assert runs(node) == []
    skip_to_next_minute(node)
    first = until(lambda: runs(node), "a run at the next minute", timeout_s=75)[0]
    ended = until(
        lambda: next((one for one in runs(node) if one["rollout"]["state"] == "completed"), None), "the run completes"
    )
    assert ended["id"] == first["id"]
    assert node.cli("logs", first["name"]).good().out.rstrip().endswith("run of tick")
    assert node.service("default/tick")["allocations"] == []
    assert "scheduled" in node.cli("status").good().out
    assert len(runs(node)) == 1
    assert node.cli("run", "tick").good().out == "run of tick\n"
    node.cli("rm", "tick", "--yes").good()
    until(lambda: not runs(node), "its runs are removed with it")


def test_scheduled_service_is_pinned_by_its_first_run(app, node):
    def runs():
        return [
            one for one in node.get(f"/v1/services?project={app.project}").json()["services"] if one["id"] != app.id
        ]

    app.source("one")
    app.service(f'image = "{app.image}"', 'pull = "never"', 'schedule = "* * * * *"')
    node.cli(*app.args()).good()
    app.build(app.image)
    skip_to_next_minute(node)
    pinned = until(lambda: node.service(app.id)["image_digest"], "the first run pins the service", 90)
    until(lambda: {one["image_digest"] for one in runs()} == {pinned}, "the run has the same pin")
    node.cli("rm", "-y", app.id, *(one["id"] for one in runs()))


def test_hung_run_raises_an_alert_and_a_time_limit_ends_it(node):
    def firing():
        return {one["id"] for one in node.get("/v1/alerts").json()["alerts"] if one["state"] == "firing"}

    def deploy(schedule):
        text = SPEC.replace("echo run of $WHAT", "sleep 600").replace('"* * * * *"', f'{schedule}\nstop_timeout = "1s"')
        node.cli("deploy", node.file("tick.toml", text)).good()

    deploy('"0 0 29 2 *"')
    hung = node.cli("run", "--detach", "--json", "tick").good().json()["service"]
    deploy('"* * * * *"')
    skip_to_next_minute(node)
    until(lambda: f"run-overdue:{hung}" in firing(), "the alert fires", timeout_s=75)
    assert [one["id"] for one in runs(node)] == [hung]
    deploy('{ cron = "0 0 29 2 *", timeout = "1s" }')
    until(lambda: f"run-timed-out:{hung}" in firing() and not node.containers(service=hung), "the run is stopped")
    until(lambda: f"run-overdue:{hung}" not in firing(), "the first alert is resolved")
    assert 'timeout = "1s"' in node.cli("export", "default/tick").good().out
    assert node.cli("run", "default/tick").code == 1
