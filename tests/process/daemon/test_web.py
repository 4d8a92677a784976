"""`orca web` against real nodes, and the parts of the API that only a real node has."""

import contextlib
import subprocess
import sys
from urllib.parse import urlsplit

import pytest

from tests.support.daemon import running_node
from tests.support.http_client import fetch
from tests.support.waiting import until


def bearer(secret):
    return {"authorization": f"Bearer {secret}"}


@pytest.fixture(scope="module")
def tls_node():
    with running_node(config="[api]\ntls = true\ntrust_loopback = false\n", needs_docker=False, start=False) as node:
        with (node.directory / "log").open("ab") as log:
            node.process = node.popen(node.up_command(), cwd=node.directory, stdout=log, stderr=log, env=node.environ())
        until(lambda: "node is up" in node.log, "the node starts")
        until(lambda: on_socket(node, "ca", "show", "--json").json()["authorities"], "the cluster has a CA")
        yield node


def socket_of(node):
    return f"unix:{node.data / 'api.sock'}"


def on_socket(node, *args):
    return node.cli("--node", socket_of(node), *args)


@contextlib.contextmanager
def forwarding(node, *options):
    """Run `orca web`, and yield its local port and login code."""
    command = [sys.executable, "-m", "orca", *options, "web", "--no-open"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=node.environ()) as process:
        try:
            link = urlsplit(process.stdout.readline().strip())
            assert (link.scheme, link.hostname, link.path) == ("http", "127.0.0.1", "/ui")
            yield link.port, link.fragment.removeprefix("/login?code=")
        finally:
            process.kill()


def test_remote_node_is_reached_through_a_local_port_that_grants_nothing(tls_node):
    token = on_socket(tls_node, "token", "create", "--api", "laptop", "--role", "viewer", "--json").json()["token"]
    (authority,) = on_socket(tls_node, "ca", "show", "--json").json()["authorities"]
    ca = tls_node.file("ca.pem", authority["certificate"])
    with forwarding(tls_node, "--node", f"https://127.0.0.1:{tls_node.api}", "--ca", ca, "--token", token) as found:
        port, code = found
        assert fetch(port, "GET", "/ui").status == 200
        assert fetch(port, "GET", "/v1/status").status == 401
        session = fetch(port, "POST", "/v1/session", headers={**bearer(code), "origin": f"http://127.0.0.1:{port}"})
        assert (session.json()["actor"], session.json()["role"]) == ("token:laptop", "viewer")
        assert fetch(port, "GET", "/v1/status", headers=bearer(session.json()["secret"])).status == 200


def test_socket_of_a_tls_node_yields_a_link_but_is_not_forwarded(tls_node):
    with forwarding(tls_node, "--node", socket_of(tls_node)) as (port, code):
        assert fetch(port, "GET", "/v1/status").status == 401
        assert fetch(port, "POST", "/v1/session", headers=bearer(code)).json()["role"] == "admin"
    direct = on_socket(tls_node, "web", "--direct", "--json").good().json()
    assert direct["url"].startswith(f"https://127.0.0.1:{tls_node.api}/ui#/login?code=orca-login-")


@pytest.mark.parametrize("options", [("--port", "70000"), ("--direct", "--port", "8000")])
def test_unusable_port_is_rejected(tls_node, options):
    done = on_socket(tls_node, "web", *options)
    assert (done.code, done.out) == (2, "")
    assert "--port" in done.err


def test_pasted_files_cannot_read_the_node_and_volumes_are_listed_by_project():
    with running_node(needs_docker=False, env={"PRIVATE": "from-the-node"}) as node:
        private = node.file("private.txt", "from-the-node")
        service = '[[service]]\nname = "db"\nimage = "db:1"\npull = "never"\nreplicas = 0\n'
        for media, text in (
            ("application/toml", f'{service}[service.files]\n"/x" = {{ path = "{private}" }}\n'),
            ("application/yaml", f"services:\n  db:\n    image: db:1\n    env_file: {private}\n"),
            ("application/yaml", "services:\n  db:\n    image: db:${PRIVATE:?unset}\n"),
        ):
            plan = fetch(node.api, "POST", "/v1/plan", body=text.encode(), headers={"content-type": media})
            assert plan.json()["error"]["code"] == "invalid_spec"
            assert "from-the-node" not in plan.text

        for project in ("bank", "shop"):
            assert node.deploy_text(f'{service}volumes = ["data:/data"]\n', project).status == 202
        assert [one["project"] for one in node.get("/v1/volumes").json()["volumes"]] == ["bank", "shop"]
        token = node.cli("token", "create", "--api", "ci", "--project", "shop", "--json").good().json()["token"]
        (volume,) = node.get("/v1/volumes", headers=bearer(token)).json()["volumes"]
        assert (volume["project"], volume["name"]) == ("shop", "data")
        assert volume["mounts"] == [{"service": "shop/db", "target": "/data", "read_only": False}]
