"""A token that is limited to `blog` on a real node: it gets nothing of project `shop`, and none of Orca's secrets."""

import json
import re
import subprocess
import sys
import threading
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.process.daemon.repository import Repository
from tests.support.commands import Finished
from tests.support.daemon import running_node
from tests.support.hosts.releases import FIRST_RELEASE, RELEASE_0_1, export_commit
from tests.support.http_client import fetch
from tests.support.service_files import HELLO_WAT
from tests.support.waiting import until

SHOP = 'routes = [{ domain = "shop.test" }]'
ISSUER = ("certs", "use", "--agree", "--directory", "https://127.0.0.1:1/", "--key-id", "k", "--key-secret", "eab")


def service(lines, name="web"):
    return f'[[service]]\nname = "{name}"\nruntime = "wasm"\nmodule = "hello.wat"\nport = 80\n{lines}\n'


def deploy(node, project, lines, *options, name="web", command="deploy"):
    node.file("hello.wat", HELLO_WAT)
    return node.cli(*options, command, "--project", project, node.file("service.toml", service(lines, name)))


def make_token(node):
    made = node.cli("token", "create", "--api", "ci", "--role", "deployer", "--project", "blog", "--json")
    return made.good().json()["token"]


@pytest.fixture(scope="module")
def token(wasm_node):
    deploy(wasm_node, "shop", SHOP, name="tillsvc").good()
    return make_token(wasm_node)


@pytest.fixture
def node(wasm_node):
    yield wasm_node
    fetch(wasm_node.api, "DELETE", "/v1/services/blog/web")


@pytest.fixture
def receiver():
    """The address of a channel, and the paths that it was called with."""
    paths = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["content-length"]))
            paths.append(self.path)
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"json://127.0.0.1:{server.server_port}", paths
        server.shutdown()


def findings(node):
    return [f"{one['subject']} {one['message']}" for one in node.get("/v1/doctor").json()["findings"]]


def test_domain_of_another_project_is_denied_until_it_is_shared(node, token, tmp_path):
    methods = 'routes = [{ domain = "shop.test", methods = ["GET", "POST"] }]'
    login = 'routes = [{ domain = "shop.test", path = "/login" }]'
    for command, lines in (("deploy", methods), ("plan", login), ("deploy", SHOP)):
        result = deploy(node, "blog", lines, "--token", token, command=command)
        assert result.code, result
        assert "overlaps a domain that another project serves" in result.err
        assert "tillsvc" not in result.err
    repository = Repository(tmp_path / "blog")
    repository.commit({"service.toml": service(login), "hello.wat": HELLO_WAT})
    assert "another project serves" in repository.push(node, project="blog", token=token).rejected()
    assert node.cli("--token", token, "domain", "share", "shop.test", "blog").code
    assert "invalid domain" in node.cli("domain", "share", "shop.test:443", "blog").err
    assert re.search(r"shop\.test +blog", node.cli("domain", "share", "Shop.Test.", "blog").good().out)
    deploy(node, "blog", login, "--token", token).good()
    node.cli("domain", "unshare", "shop.test").good()
    assert "domain shop.test overlaps: projects blog and shop both serve shop.test" in findings(node)
    deploy(node, "blog", f"{login}\nreplicas = 2", "--token", token).good()
    moved = node.file("service.toml", service('domain = "blog.test"'))
    node.cli("--token", token, "deploy", "--yes", "--project", "blog", moved).good()
    assert "another project serves" in node.cli("--token", token, "rollback", "blog/web").err


def test_port_of_the_node_and_preemption_are_denied(node, token):
    assert "Orca itself" in deploy(node, "blog", f"ingress.tcp = ['{node.api}:80']", "--token", token).err
    assert "preempts at priority 99" in deploy(node, "blog", "priority = 99\npreempt = true", "--token", token).err


def test_caller_cannot_use_up_the_request_id_of_a_scheduled_run(node, token):
    headers = {"authorization": f"Bearer {token}"}
    reply = fetch(node.api, "DELETE", "/v1/services/blog/web?request_id=cron/shop/backup/1", headers=headers)
    assert (reply.status, "must not start with cron/" in reply.text) == (400, True)


def test_no_response_names_another_project(node, token):
    deploy(node, "blog", 'domain = "blog.test"', "--token", token).good()
    node.cli("secrets", "set", "shop/tillkey", stdin=b"x").good()
    paths = [path for path, methods in node.get("/v1/openapi.json").json()["paths"].items() if "get" in methods]
    paths = [path for path in paths if path.startswith("/v1/") and path not in {"/v1/watch", "/v1/openapi.json"}]
    targets = ["/v1/ask?question=what+is+running", "/v1/alerts/causes?alert=crash-loop:blog/none"]
    for name in ("web", "none"):
        values = {"project": "blog", "name": name}
        targets += [re.sub(r"{(\w+)}", lambda found, values=values: values.get(found[1], "x"), one) for one in paths]
        targets += [f"/v1/{one}?service=blog/{name}" for one in ("logs", "stats", "allocations", "events", "series")]
    headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
    replies = {one: fetch(node.api, "GET", one, headers=headers).text for one in dict.fromkeys(targets)}
    silence = json.dumps({"reason": "x", "ttl_s": 60, "service": "blog/none"})
    replies["silence"] = fetch(node.api, "POST", "/v1/silences", body=silence, headers=headers).text
    for path, methods in node.get("/v1/openapi.json").json()["paths"].items():
        for method in methods.keys() & {"post", "put", "delete"} if "{project}/{name}" in path else ():
            target = path.format(project="blog", name="none")
            body = None if method == "delete" or "/volumes/" in path else "{}"
            replies[method, target] = fetch(node.api, method.upper(), target, body=body, headers=headers).text
    assert "blog/web" in replies["/v1/status"]
    assert {target: text for target, text in replies.items() if re.search("shop|till", text)} == {}


def check_own_secrets(node, token, paths):
    for name in ("notify.ops", "eab"):
        result = deploy(node, "blog", f'env.LEAK = "${{secrets.{name}}}"', "--token", token, name="thief")
        assert result.code, result
        assert "gives to no service" in result.err
    assert node.get("/v1/secrets", headers={"authorization": f"Bearer {token}"}).json()["secrets"] == []
    paths.clear()
    node.cli("alerts", "notify", "test", "ops").good()
    assert "/password" in paths


def moves(node):
    records = node.get("/v1/audit").json()["records"]
    return sorted(one["subject"] for one in records if (one["action"], one["result"]) == ("move_secret", "ok"))


def test_own_secrets_are_out_of_reach(node, token, receiver):
    address, paths = receiver
    node.cli("alerts", "notify", "add", "ops", f"{address}/password").good()
    node.cli("secrets", "set", "--cluster", "eab", stdin=b"a2V5").good()
    node.cli(*ISSUER).good()
    check_own_secrets(node, token, paths)
    until(lambda: moves(node) == ["/eab"], "the binding key is moved")
    node.cli(*ISSUER).good()
    node.cli("alerts", "notify", "rm", "ops").good()
    assert "/notify.ops" not in node.get("/v1/secrets").text


def released_cli(node, *args, stdin=b""):
    """Run the CLI of the node's own release, because this one refuses a node that is too old."""
    command = [sys.executable, "-m", "orca", *args]
    environ = node.environ() | node.env
    done = subprocess.run(command, input=stdin, cwd=node.directory, env=environ, capture_output=True, check=False)
    return Finished(args, done.returncode, done.stdout.decode(), done.stderr.decode())


@pytest.mark.parametrize(
    ("release", "source"),
    [
        (FIRST_RELEASE, "backup"),
        pytest.param(RELEASE_0_1, "data directory", marks=pytest.mark.long),
    ],
)
def test_own_secrets_of_a_release_are_moved(release, source, receiver, tmp_path):
    address, paths = receiver
    old = {"PYTHONSAFEPATH": "1", "PYTHONPATH": str(export_commit(release))}
    with running_node(needs_docker=False, env=old) as node, running_node(needs_docker=False, start=False) as restored:
        node.cli = partial(released_cli, node)
        token = make_token(node)
        node.cli("alerts", "notify", "add", "ops", f"{address}/password").good()
        node.cli("secrets", "set", "--cluster", "eab", stdin=b"a2V5").good()
        node.cli(*ISSUER).good()
        deploy(node, "blog", 'env.LEAK = "${secrets.notify.ops}"', "--token", token).good()
        if source == "backup":
            key = re.search(r"AGE-SECRET-KEY-\w+", node.cli("backup", "key", "--new").good().out)[0]
            node.cli("backup", "create", str(tmp_path / "backup")).good()
            restored.options += ("--restore", str(tmp_path / "backup"))
            restored.env = {"ORCA_RECOVERY_KEY": key}
        node.stop()
        node.env = {}
        del node.cli
        upgraded = restored if source == "backup" else node
        upgraded.start()
        until(lambda: moves(upgraded) == ["/eab", "/notify.ops"], "both secrets are moved")
        check_own_secrets(upgraded, token, paths)
        until(lambda: "gives to no service" in json.dumps(upgraded.copies("blog/web")), "the replica is denied")
        assert any(one.startswith("blog/web refers to Orca's own secret notify.ops") for one in findings(upgraded))
