"""The real CLIs of earlier releases against this node."""

import json
import subprocess
import sys

import pytest

from tests.support.daemon import running_node
from tests.support.hosts.releases import LAST_RELEASE, RELEASE_0_6, export_commit

pytestmark = pytest.mark.long


def released_cli(commit, node, *arguments):
    release = export_commit(commit)
    environment = {**node.environ(), "PYTHONPATH": str(release)}
    command = [sys.executable, "-m", "orca", *arguments]
    return subprocess.run(command, cwd=release, env=environment, capture_output=True, text=True, check=False)


def test_supported_client_works_and_an_older_one_prints_the_step_to_take():
    with running_node() as node:
        assert released_cli(LAST_RELEASE, node, "quota", "set", "shop", "--cpu", "2").returncode == 0
        assert "shop" in released_cli(LAST_RELEASE, node, "quota").stdout

        for arguments in (["ls"], ["quota", "rm", "shop", "--yes"]):
            done = released_cli(RELEASE_0_6, node, *arguments)
            assert done.returncode == 4
            assert "install the node's release" in done.stderr
        assert "shop" in node.cli("quota").good().out

        versions = json.loads(released_cli(RELEASE_0_6, node, "version", "--json").stdout)
        assert versions["node"] == node.get("/v1/node").json()["facts"]["version"]
