"""The CLIs of earlier releases against a node that uses everything newer."""

import json
import signal
import subprocess
import sys
from contextlib import closing
from http.client import HTTPConnection

import pytest

from tests.process.daemon import short_timers
from tests.support.daemon import running_node
from tests.support.hosts.releases import LAST_RELEASE, RELEASE_0_3, RELEASE_0_4, export_commit
from tests.support.images import WEB_IMAGE, ensure_image
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.docker]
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
WRITE_BACK = """
import os, sys, msgspec, trio
from orca.client import discover_node, open_client
from orca.client.api import DeployRequest

async def main():
    async with open_client(discover_node(None, os.environ)) as client:
        await client.status(), await client.alerts(), await client.events()
        spec = (await client.service("default/tick")).spec
        await client.deploy(DeployRequest(specs=(msgspec.structs.replace(spec, env={"BY": sys.argv[1]}),)))

trio.run(main)
"""


def test_released_clients_read_newer_specs_and_alerts_and_drop_no_setting():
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
        check_write_backs(node)


def check_write_backs(node):
    def stored():
        return node.get("/v1/services/default/tick").json()["spec"]

    before = stored()
    with closing(HTTPConnection("127.0.0.1", node.api)) as plain:
        plain.putrequest("GET", "/v1/services/default/tick", skip_accept_encoding=True)
        plain.endheaders()
        assert json.load(plain.getresponse())["spec"] == before
    for commit in ("dbbb153", "44ad23f", "ca2448c6", RELEASE_0_3, RELEASE_0_4, LAST_RELEASE):
        release = export_commit(commit)
        env = {**node.environ(), "PYTHONPATH": str(release)}
        subprocess.run([sys.executable, "-c", WRITE_BACK, commit], cwd=release, env=env, timeout=120, check=True)
        assert stored() == {**before, "env": {"BY": commit}}
