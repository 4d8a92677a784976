"""Loopback access without a token, for real users, containers and proxies."""

import grp
import itertools
import os
import pwd
import socket
import struct
import subprocess
import sys

import pytest

from node.api.local_access.driver import CLIENT_WAITS_S
from tests.process.daemon.test_web import forwarding, socket_of
from tests.support.daemon import running_node
from tests.support.http_client import fetch
from tests.support.images import docker, ensure_image
from tests.support.local_cluster import Peer
from tests.support.reverse_proxies import PROGRAMS, needs_proxies, running_proxy
from tests.support.waiting import pause, until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="switching users needs root")
NOBODY = pwd.getpwnam("nobody")
MEMBER = pwd.getpwnam("daemon")
GROUP = grp.getgrgid(MEMBER.pw_gid).gr_name
DENIED = (401, 429)
"""A client that is denied again and again is throttled."""
NAME = "orca.example.test"
LISTENING_SCRIPT = """\
import http.client, socket, sys, threading
listener = socket.create_server(("127.0.0.1", 0))
api = http.client.HTTPConnection("127.0.0.1", int(sys.argv[1]))

def ask():
    api.request("GET", "/v1/session")
    with api.getresponse() as response:
        response.read()
        print(response.status, listener.getsockname()[1], flush=True)

ask()
for _ in range(2):
    visitor, _ = listener.accept()
    if visitor.recv(1) == b"q":  # a quick one
        threading.Timer(0.02, visitor.close).start()
    ask()
"""


def curl(node, uid, *options, path="/v1/session", groups=(), host="127.0.0.1"):
    """Return the response body for a process of `uid` that has only `groups`."""
    command = ["curl", "-sS", "--noproxy", "*", *options, f"http://{host}:{node.api}{path}"]
    done = subprocess.run(command, user=uid, group=NOBODY.pw_gid, extra_groups=groups, capture_output=True, check=True)
    return done.stdout.decode()


def is_denied(node, uid):
    return "an API token is required" in curl(node, uid)


def doctor_warns(node):
    return any("trust_loopback" in one.get("mend", "") for one in node.get("/v1/doctor").json()["findings"])


@pytest.fixture(scope="module")
def node():
    with running_node(config=f'[api]\nadmin_group = "{GROUP}"\nnames = ["{NAME}"]\n', needs_docker=False) as made:
        yield made


def test_root_and_admin_group_need_no_token_and_other_users_get_a_hint(node):
    assert '"user:root"' in curl(node, 0)
    assert '"user:root"' in curl(node, 0, "-H", "host: localhost", host="[::ffff:127.0.0.1]")
    assert '"user:daemon"' in curl(node, MEMBER.pw_uid)
    assert '"user:nobody"' in curl(node, NOBODY.pw_uid, groups=[MEMBER.pw_gid])
    denial = curl(node, NOBODY.pw_uid)
    assert "user nobody is not an admin" in denial
    assert f"usermod -aG {GROUP}" in denial
    assert "orca token create" in denial
    token = node.cli("token", "create", "--api", "guest", "--role", "viewer", "--json").good().json()["token"]
    assert '"token:guest"' in curl(node, NOBODY.pw_uid, "--oauth2-bearer", token)


def test_audit_log_names_the_user(node):
    for uid in (MEMBER.pw_uid, NOBODY.pw_uid):
        curl(node, uid, "-X", "POST", path="/v1/login-codes")

    def results():
        records = node.get("/v1/audit").json()["records"]
        found = {one["actor"]: one["result"] for one in records if one["action"] == "create_login_code"}
        return found if len(found) == 2 else None

    assert until(results, "both attempts are audited") == {"user:daemon": "ok", "user:nobody": "unauthorized"}


@pytest.mark.docker
@pytest.mark.parametrize("options", [(), ("--pid", "host")])
def test_root_in_a_host_network_container_needs_a_token(node, options):
    script = f"wget -O- http://127.0.0.1:{node.api}/v1/session 2>&1; true"
    assert " 401" in docker("run", "--rm", "--network", "host", *options, ensure_image(), "sh", "-c", script)


def test_request_from_another_node_is_not_treated_as_a_local_user(node):
    script = (
        "import subprocess, sys\nfrom node.api.local_access.processes import marked_as_node\n"
        "with marked_as_node(): subprocess.run(sys.argv[1:])"
    )
    command = [sys.executable, "-c", script, "curl", "-s", f"http://127.0.0.1:{node.api}/v1/session"]
    assert "an Orca node" in subprocess.check_output(command, text=True, env=node.environ())


@needs_proxies
@pytest.mark.parametrize("transport", ["port", "socket"])
@pytest.mark.parametrize("program", PROGRAMS)
def test_visitor_of_a_proxy_that_root_runs_needs_a_token(node, program, transport):
    name = f"{program}-{transport}"
    token = node.cli("token", "create", "--api", name, "--role", "viewer", "--json").good().json()["token"]

    with running_proxy(program, node.api if transport == "port" else node.data / "api.sock") as port:
        # The second visitor writes the header of a local script, so all but Caddy show only in the kernel.
        for host in (NAME, f"127.0.0.1:{node.api}"):
            assert fetch(port, "GET", "/v1/session", headers={"host": host}).status in DENIED

            reply = fetch(port, "GET", "/v1/session", headers={"host": host, "authorization": f"Bearer {token}"})
            assert reply.json()["actor"] == f"token:{name}"

    assert program not in node.get("/v1/doctor").text, "no doubt remains about it"


@needs_proxies
@pytest.mark.parametrize("program", ["haproxy", "socat"])
def test_visitor_who_hangs_up_at_once_changes_nothing(node, program):
    def results():
        records = node.get("/v1/audit").json()["records"]
        return {record["result"] for record in records if record["action"] == "resume_gossip"}

    request = b"POST /v1/gossip/resume HTTP/1.1\r\nhost: localhost\r\n\r\n"
    with running_proxy(program, node.api) as port:
        for resets, stays_s in itertools.product((False, True), (0, 0.002, 0.02)):
            with socket.create_connection(("127.0.0.1", port)) as visitor:
                visitor.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
                visitor.sendall(request)
                pause(stays_s)
        pause(2 * sum(CLIENT_WAITS_S))

    assert "ok" not in results()


def test_local_scripts_need_no_token_under_any_name_of_the_api(node):
    assert '"user:root"' in curl(node, 0, "--resolve", f"{NAME}:{node.api}:127.0.0.1", host=NAME)
    assert '"unix:0"' in curl(node, 0, "--unix-socket", node.data / "api.sock", host="anything")
    assert "api.names" in curl(node, 0, "-H", "host: other.example.test")


def test_connection_of_a_script_loses_its_rights_while_a_visitor_waits_for_the_script(node):
    command = [sys.executable, "-c", LISTENING_SCRIPT, str(node.api)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as script:
        alone, port = map(int, script.stdout.readline().split())

        def status_with_visitor(kind):
            with socket.create_connection(("127.0.0.1", port)) as visitor:
                visitor.sendall(kind)
                return int(script.stdout.readline().split()[0])

        quick, waiting = status_with_visitor(b"q"), status_with_visitor(b"w")

    assert (alone, quick) == (200, 200)
    assert waiting in DENIED


def test_doctor_reports_a_proxy_that_shows_only_in_its_headers(node):
    assert not doctor_warns(node)
    assert '"error"' in curl(node, 0, "-H", "x-forwarded-for: 198.51.100.7")
    assert "'curl' of root has passed on a request" in node.cli("doctor").out


def test_orca_web_port_does_not_grant_its_users_permissions():
    with running_node(config="[api]\ntls = true\n", needs_docker=False, start=False) as node:
        with (node.directory / "log").open("ab") as log:
            node.process = node.popen(node.up_command(), cwd=node.directory, stdout=log, stderr=log, env=node.environ())
        until(lambda: "cluster CA created" in node.log, "the node starts")
        assert b"user:root" in subprocess.check_output(["curl", "-sk", f"https://127.0.0.1:{node.api}/v1/session"])
        with forwarding(node, "--node", socket_of(node)) as (port, code):
            assert "orca web" in fetch(port, "GET", "/v1/session").json()["error"]["message"]
            assert fetch(port, "POST", "/v1/session", headers={"authorization": f"Bearer {code}"}).status == 201


@needs_proxies
def test_joined_and_restored_nodes_inherit_the_default_and_doctor_reports_an_override(tmp_path):
    first, second, restored = peers = [Peer(tmp_path / name, name=name) for name in ("n1", "n2", "n3")]
    for peer in peers:
        peer.directory.mkdir()
    try:
        first.config = "[api]\ntrust_loopback = true\n"
        first.start()
        assert '"loopback"' in curl(first, NOBODY.pw_uid)
        assert doctor_warns(first)
        with running_proxy("socat", first.api) as port:
            assert fetch(port, "GET", "/v1/session", headers={"host": "localhost"}).status == 401
        second.peers, second.token = (first.address,), first.make_token()
        second.spawn()
        key = first.file("key", first.cli("backup", "key", "--new", "--json").good().json()["key"])
        first.cli("backup", "create", "cluster.orca").good()
        restored.options = ("--restore", str(first.directory / "cluster.orca"), "--recovery-key-file", key)
        restored.options += ("--take-over",)
        restored.start()
        second.wait_up()
        assert is_denied(second, NOBODY.pw_uid)
        assert is_denied(restored, NOBODY.pw_uid)
        assert not doctor_warns(restored)
    finally:
        for peer in peers:
            if peer.is_running:
                peer.kill()
