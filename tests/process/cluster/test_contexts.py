"""Contexts against three real nodes, over SSH and HTTPS, from a simulated macOS."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from urllib.parse import urlsplit

import psutil
import pytest

from tests.support.daemon import running_node
from tests.support.http_client import fetch
from tests.support.local_cluster import Cluster
from tests.support.loopback_sshd import SSHD, SshHosts
from tests.support.other_systems import simulate
from tests.support.paths import ROOT
from tests.support.waiting import until

pytestmark = [
    pytest.mark.steps,
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs openssh-server"),
    pytest.mark.long,
]
HOSTS = ("127.0.0.1", "127.0.0.2", "127.0.0.3")
ADDRESSES = [f"ssh://{host}/proc/self/cwd/api.sock" for host in HOSTS]
"""The same path is another socket on each host."""


class Laptop:
    def __init__(self, ssh, cluster):
        self.ssh, self.cluster = ssh, cluster
        self.environ = {
            "PATH": f"{ssh.directory}:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(ssh.directory),
            "PYTHONPATH": f"{simulate('macos', ssh.directory / 'startup')}:{ROOT}",
        }
        self.file = ssh.directory / ".config/orca/contexts.json"

    def run(self, *argv, fails=False, cwd=None, **env):
        done = subprocess.run(
            argv, env=self.environ | env, cwd=cwd, input="", capture_output=True, text=True, timeout=120, check=False
        )
        assert bool(done.returncode) == fails, done.stdout + done.stderr
        assert "Traceback" not in done.stderr
        return done.stderr if fails else done.stdout

    @contextlib.contextmanager
    def running(self, *argv):
        with subprocess.Popen(argv, env=self.environ, stdout=subprocess.PIPE, text=True) as process:
            try:
                yield process
            finally:
                process.kill()

    def nodes(self):
        return {one["name"]: one["address"] for one in json.loads(self.file.read_text())["contexts"]["prod"]["nodes"]}

    def ssh_processes(self):
        config = str(self.ssh.directory / "config")
        return [one for one in psutil.process_iter(["cmdline"]) if config in (one.info["cmdline"] or ())]


@pytest.fixture(scope="module")
def laptop(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("nodes"), 3, hosts=HOSTS)
    with SshHosts(tmp_path_factory.mktemp("laptop")) as ssh:
        ssh.callback(cluster.kill_all)
        cluster.start()
        for node in cluster.nodes:
            (node.directory / "login").symlink_to(node.data)
            ssh.start(node.host, node.directory / "login")
        cluster.wait_settled()
        yield Laptop(ssh, cluster)


def test_deploy_logs_in_once_and_learns_every_node(laptop):
    laptop.run("orca", "context", "add", "prod", ADDRESSES[0])
    laptop.run("orca", "context", "use", "prod")
    laptop.run("orca", "deploy", ROOT / "orca/examples/hello")
    assert laptop.ssh.logins() == 1
    assert laptop.ssh_processes() == []
    assert laptop.nodes() == dict(zip(("n1", "n2", "n3"), ADDRESSES, strict=True))


def test_commands_of_the_shell_share_its_login(laptop):
    before = laptop.ssh.logins()
    assert "hello" in laptop.run("orca", "--node", ADDRESSES[0], "shell", "-c", "ps hello && scale hello=1")
    assert laptop.ssh.logins() == before + 1
    assert f"n3 at {ADDRESSES[2]}" in laptop.run("orca", "shell", "-c", "use n2 && use n3")


def test_git_push_uses_the_context(laptop, tmp_path):
    project = shutil.copytree(ROOT / "orca/examples/hello", tmp_path / "shop")
    (project / "service.toml").write_text((project / "service.toml").read_text().replace('"/hello"', '"/shop"'))
    script = "git init -qb main && git add . && git -c user.name=a -c user.email=a@example.com commit -qm first"
    laptop.run("sh", "-c", f"{script} && git push orca::shop main", cwd=project)
    laptop.cluster.nodes[0].wait_ready("shop/hello", 2)


def test_dashboard_port_grants_nothing_without_the_link_and_a_kill_ends_ssh(laptop):
    with laptop.running("orca", "web", "--no-open") as web:
        link = urlsplit(web.stdout.readline().strip())
        assert fetch(link.port, "GET", "/ui").status == 200
        assert fetch(link.port, "GET", "/v1/status").status == 401
        code = {"authorization": f"Bearer {link.fragment.partition('=')[2]}"}
        assert fetch(link.port, "POST", "/v1/session", headers=code).status in {200, 201}
        assert laptop.ssh_processes()
    until(lambda: not laptop.ssh_processes(), "ssh has exited")


@pytest.fixture
def first_node_down(laptop):
    """Stop n1, and make the context try it first."""
    first = laptop.cluster.nodes[0]
    if first.is_running:
        first.kill()
        laptop.cluster.wait_leader()
    saved = json.loads(laptop.file.read_text())
    saved["contexts"]["prod"]["nodes"].sort(key=lambda one: one["name"])
    laptop.file.write_text(json.dumps(saved))
    return first


def test_silent_host_is_skipped_and_no_longer_tried_first(laptop, first_node_down):
    server = laptop.ssh.servers[first_node_down.host]
    server.send_signal(signal.SIGSTOP)
    assert "hello" in laptop.run("orca", "ls")
    server.send_signal(signal.SIGCONT)
    assert "n1" in list(laptop.nodes())[1:]
    assert laptop.ssh_processes() == []


def test_leave_never_acts_on_a_substitute(laptop):
    assert "cannot open" in laptop.run("orca", "leave", "--force", fails=True)


def test_host_of_another_cluster_is_not_used(laptop, first_node_down):
    login = first_node_down.directory / "login"
    with running_node(needs_docker=False) as stranger:
        login.unlink()
        login.symlink_to(stranger.data)
        assert "hello" in laptop.run("orca", "ls")
        assert "another cluster" in laptop.run("orca", "leave", "--force", fails=True)
    login.unlink()
    login.symlink_to(first_node_down.data)


def test_removed_host_that_returns_is_forgotten(laptop, first_node_down):
    laptop.run("orca", "--node", ADDRESSES[1], "nodes", "rm", "n1", "--force")
    first_node_down.start()
    until(lambda: "was removed from the cluster" in first_node_down.log, "n1 hears of its removal", 60)
    assert json.loads(laptop.run("orca", "version", "--json"))["node_name"] in {"n2", "n3"}
    assert sorted(laptop.nodes()) == ["n2", "n3"]
    assert "removed" in first_node_down.cli("status").out
    first_node_down.kill()


def test_unknown_host_key_is_reported_for_every_node(laptop):
    (laptop.ssh.directory / "known_hosts").write_text("")
    assert laptop.run("orca", "ls", fails=True).count("host key verification failed") == 2


def test_https_context_with_one_address_learns_the_others(laptop):
    _, second, third = laptop.cluster.nodes
    ca = second.file("ca.pem", second.cli("ca", "show", "--pem").good().out)
    token = second.cli("token", "create", "--api", "ci", "--role", "viewer", "--project", "shop").good().out.split()[0]
    for node in (second, third):
        node.kill()
        node.options += ("--api", f"0.0.0.0:{node.api}")
        node.spawn()
    saved = {"node": f"https://{second.host}:{second.api}", "token": token, "ca_file": ca}
    laptop.file.write_text(json.dumps({"contexts": {"prod": saved}, "current": "prod"}))

    def knows_both():
        laptop.run("orca", "version")
        return f"https://{third.host}:{third.api}" in laptop.file.read_text()

    until(knows_both, "the context has both nodes", 90)
    second.kill()
    assert json.loads(laptop.run("orca", "version", "--json"))["node_name"] == "n3"
