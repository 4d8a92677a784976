"""A token that is limited to a project cannot use the node to reach the host, and sees which ports it opens."""

import hashlib
import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.support.ports import free_port
from tests.support.service_files import HELLO_WAT, container, module, worker
from tests.support.waiting import until

pytestmark = pytest.mark.docker
FORBIDDEN = 7


class Server(ThreadingHTTPServer):
    """Records its requests. It is a registry under /v2/, and otherwise redirects to `location` or denies."""

    location = ""
    gives_digest = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.address, self.requests, self.connections = f"127.0.0.1:{self.server_port}", [], 0
        self.push("1")

    def push(self, version):
        self.config = json.dumps({"rootfs": {"diff_ids": []}, "config": {"Env": [f"V={version}"]}}).encode()
        self.manifest = json.dumps({"config": {"digest": sha256(self.config)}}).encode()

    def manifest_gets(self):
        return sum(method == "GET" and "/manifests/" in path for method, path in self.requests)


class Handler(BaseHTTPRequestHandler):
    def handle(self):
        self.server.connections += 1
        if self.rfile.peek(1).startswith(b"\x16"):  # registry clients try TLS first
            self.wfile.write(b"HTTP/1.0 400 Bad Request\r\n\r\n")
        else:
            super().handle()

    def do_GET(self):
        server, is_registry = self.server, self.path.startswith("/v2/")
        server.requests.append((self.command, self.path))
        body = b"internal" if not is_registry else server.config if "/blobs/" in self.path else server.manifest
        self.send_response_only(200 if is_registry else 302 if server.location else 401)
        self.send_header("content-type", "text/plain")
        self.send_header("content-length", str(len(body)))
        if server.location:
            self.send_header("location", server.location + self.path)
        if server.gives_digest:
            self.send_header("docker-content-digest", sha256(body))
        self.end_headers()
        self.wfile.write(body if self.command == "GET" else b"")

    do_HEAD = do_GET  # noqa: N815 - the name that the base class looks for


def sha256(content):
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


@contextmanager
def serving():
    with Server() as server:
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            yield server
        finally:
            server.shutdown()


@pytest.fixture
def internal():
    with serving() as server:
        yield server


@pytest.fixture(scope="module")
def token(node):
    node.file("hello.wat", HELLO_WAT)
    made = node.cli("--json", "token", "create", "--api", "ci", "--role", "deployer", "--project", "blog")
    return made.good().json()["token"]


@pytest.fixture
def run(node, token):
    def run(command, text, *options, project="blog", is_admin=False):
        identity = () if is_admin else ("--token", token)
        return node.cli(*identity, command, "--project", project, node.file("service.toml", text), *options)

    return run


def guarded(name, url, more=""):
    return module(name, more=f'{more}\ningress.forward_auth = "{url}"')


def image(name, reference):
    return f'[[service]]\nname = "{name}"\nimage = "{reference}"\npull = "always"\nreplicas = 0\n'


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]", "2130706433"])
def test_forward_auth_to_loopback_is_denied(run, internal, host):
    denied = run("deploy", guarded("leak", f"http://{host}:{internal.server_port}/"))
    assert (denied.code, "is not public" in denied.err, internal.connections) == (FORBIDDEN, True, 0), denied


def test_forward_auth_of_an_admin_outlasts_deploys_by_the_token_but_only_for_its_url(node, run, internal):
    url = f"http://{internal.address}/verify"
    run("deploy", guarded("site", url), is_admin=True).good()
    run("deploy", guarded("site", url, 'env.V = "2"')).good()
    assert node.through_proxy("/site").text == "internal"
    assert run("deploy", guarded("site", f"http://{internal.address}/other")).code == FORBIDDEN


def test_forward_auth_reaches_a_service_by_name_and_never_the_host_in_its_place(node, run, internal):
    """`0x7f000001` is both a valid service name and a spelling of 127.0.0.1."""
    port = internal.server_port
    auth = module("0x7f000001").replace("port = 80", f"port = {port}")
    run("deploy", auth + guarded("app", f"http://0x7f000001:{port}/")).good()
    assert node.through_proxy("/app").text == "module\n"
    node.cli("rm", "-y", "blog/0x7f000001").good()
    assert (node.through_proxy("/app").status, internal.connections) == (503, 0)
    assert "blog/app cannot use forward_auth" in node.cli("doctor").out


def test_forward_auth_returns_the_denial_of_a_container(node, run):
    run("deploy", container("auth") + guarded("members", "http://auth:8080/missing")).good()
    reply = node.through_proxy("/members")
    assert (reply.status, "404 Not Found" in reply.text) == (404, True)


def test_registry_on_loopback_is_denied_until_an_admin_logs_in(node, run, token, internal):
    text, login = image("private", f"{internal.address}/app:1"), ("registry", "login", internal.address, "-u", "u")
    node.file("src/Dockerfile", f"FROM {internal.address}/app:1\n")
    node.file("frontend/Dockerfile", f"# syntax={internal.address}/app:1\nFROM scratch\n")
    attempts = [
        run("plan", text),
        run("deploy", text),
        *(run("deploy", f'[[service]]\nname = "built"\nbuild = "./{one}"\n') for one in ("src", "frontend")),
        node.cli("--token", token, *login, "--project", "blog", "--password-stdin", "--no-verify", stdin=b"p"),
    ]
    assert internal.connections == 0
    assert all(one.code and "is not public" in one.err for one in attempts), attempts
    node.cli(*login, "--project", "blog", "--password-stdin", stdin=b"p").good()
    run("deploy", text).good()
    assert node.service("blog/private")["image_digest"] == sha256(internal.manifest)


def test_webhook_reaches_only_the_git_host_of_an_admin_and_none_that_it_redirects_to(node, run, token, internal):
    run("deploy", module("home", more='domain = "blog.localhost"')).good()
    options = ("--domain", "blog.localhost", "--project", "blog", "--name")
    with serving() as host:
        host.location, create = f"http://{internal.address}", ("webhook", "create", f"http://{host.address}/blog")
        assert node.cli("--token", token, *create, *options, "own").code == FORBIDDEN
        node.cli(*create, *options, "admins").good()
        node.cli("--token", token, *create, *options, "own").good()
        node.cli("--token", token, "webhook", "run", "own").good()
        (failure,) = until(lambda: [one for one in node.events() if one["kind"] == "webhook.failed"], "it fails")
    assert f"denied access to 127.0.0.1 port {internal.server_port}" in failure["message"]
    # The webhook tries again after some seconds, so a slow run sees the same request more than once.
    assert (len(set(host.requests)), internal.connections) == (1, 0)


@pytest.mark.long
def test_unchanged_image_costs_no_manifest_get(node, run, internal):
    text = image("always", f"{internal.address}/app:1")
    run("deploy", text, is_admin=True).good()
    assert internal.manifest_gets() == 1
    for command in ("plan", "deploy"):
        run(command, text).good()
    assert internal.manifest_gets() == 1
    for gets, internal.gives_digest in ((2, True), (3, False)):
        internal.push(gets)
        run("deploy", text).good()
        assert node.service("blog/always")["image_digest"] == sha256(internal.manifest)
        assert internal.manifest_gets() == gets


def test_new_port_is_planned_behind_the_firewall_and_doctor_names_it(node, run):
    public, private = free_port(), free_port()
    text = worker("db", "sleep 1", replicas=0, more=f'ports = ["{public}:5432", "127.0.0.1:{private}:5432"]')
    assert "despite the host's firewall" not in run("plan", text).good().out
    (plan,) = run("plan", text, "--json").good().json()["services"]
    assert not plan.get("public_ports")
    assert {str(public), str(private)} <= {one["after"] for one in plan["fields"]}
    run("deploy", text).good()
    (finding,) = (one for one in node.cli("--json", "doctor").json()["findings"] if one["subject"] == "blog/db")
    assert f"{public} to everyone whom its node's firewall lets in" in finding["message"]
    assert str(private) not in finding["message"]


def test_ports_of_orca_and_of_other_projects_cannot_be_taken(node, run):
    theirs = free_port()
    run(
        "deploy",
        module("shop", more=f'ingress.tcp = ["{theirs - node.port_offset}:80"]'),
        project="shop",
        is_admin=True,
    ).good()
    for port in (node.api, node.ingress, "53", theirs):
        denied = run("plan", worker("thief", "true", replicas=0, more=f'ports = ["127.0.0.2:{port}:80"]'))
        assert (denied.code, f"port {port}/tcp" in denied.err) == (FORBIDDEN, True), denied
