"""The CLI of the previous release against a node that uses everything newer."""

import json
import signal
import subprocess
import sys

import pytest

from tests.process.daemon import short_timers
from tests.support.daemon import running_node
from tests.support.hosts.releases import export_commit
from tests.support.images import WEB_IMAGE, ensure_image
from tests.support.waiting import until

pytestmark = pytest.mark.docker
SPEC = f"""
[[service]]
name = "tick"
image = "{WEB_IMAGE}"
pull = "never"
command = ["sleep", "600"]
schedule = {{ cron = "* * * * *", timeout = "1s" }}
placement = {{ rebalance = false }}
files = {{ "/run/secrets/key" = {{ secret = "key", uid = 70, gid = 70 }} }}
"""


def test_previous_cli_reads_newer_specs_and_alerts():
    ensure_image()
    release = export_commit("44ad23f")
    with running_node(program=short_timers.PROGRAM) as node:
        node.cli("secrets", "set", "key", stdin=b"value").good()
        node.cli("deploy", node.file("service.toml", SPEC)).good()
        node.process.send_signal(signal.SIGUSR1)  # skips to the next minute
        until(lambda: '"rule":"run-timed-out"' in node.get("/v1/alerts").text, "the alert fires", 90)
        script = "alerts && alerts rules && status && ls && inspect tick && export tick && stop tick"
        env = {**node.environ(), "PYTHONPATH": str(release)}
        command = [sys.executable, "-m", "orca", "shell", "-c", script]
        assert "run-timed-out" in subprocess.check_output(command, cwd=release, env=env, timeout=120, text=True)
        assert '"uid": 70' in json.dumps(json.loads(node.cli("inspect", "tick").good().out))
