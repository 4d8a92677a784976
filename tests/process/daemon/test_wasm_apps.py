"""Components from componentize-py and jco on a node, as their author and their clients see them."""

import contextlib
import hashlib
import json
import os
import shutil
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from http.client import IncompleteRead
from types import SimpleNamespace
from urllib.parse import urlencode

import h11
import pytest

from tests.support.daemon import running_node
from tests.support.ports import free_port
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import PATIENCE_S, until
from tests.support.wasm_apps.build import javascript_app, machine_code, python_app
from tests.support.wasm_apps.upstreams import HttpServer, UdpServer, serving, write_certificate

pytestmark = pytest.mark.wasm_apps
SECRET = "only-in-memory-7f3a"
DENIED = {"error": "HttpRequestDenied"}
COMPILE_S = 280
PATIENT = 'request_timeout = "4m"\ndeploy.deadline = "10m"\n'
SLOW = [f"slow{number}" for number in range(5)]


@pytest.fixture(scope="module")
def upstreams(tmp_path_factory):
    directory = tmp_path_factory.mktemp("upstreams")
    trusted, untrusted = (write_certificate(directory / f"{name}.pem") for name in ("trusted", "untrusted"))
    servers = {
        "http": HttpServer(),
        "https": HttpServer(trusted),
        "untrusted": HttpServer(untrusted),
        "unlisted": HttpServer(),
        "slow": HttpServer(),
        "udp": UdpServer(),
    }
    with contextlib.ExitStack() as stack:
        yield SimpleNamespace(ca=trusted, **{name: stack.enter_context(serving(one)) for name, one in servers.items()})
        servers["http"].release.set()


@pytest.fixture(scope="module")
def node(upstreams):
    https = free_port()
    options = ("--https", str(https))
    with running_node(*options, needs_docker=False, env={"SSL_CERT_FILE": str(upstreams.ca)}) as node:
        node.https = https
        node.file("python.wasm", python_app().read_bytes())
        node.file("javascript.wasm", javascript_app().read_bytes())
        node.file("hello.wat", HELLO_WAT)
        node.file("outside.txt", "outside")
        node.file("shared/inside.txt", "inside")
        for name, target in (("up", "../outside.txt"), ("absolute", node.directory / "outside.txt"), ("loop", "loop")):
            (node.directory / "shared" / name).symlink_to(target)
        ports = (node.api, *(getattr(upstreams, name).port for name in ("http", "https", "untrusted", "slow", "udp")))
        allowed = f"{PATIENT}allowed_hosts = {json.dumps([f'127.0.0.1:{port}' for port in ports])}\n"
        storage = f"""
            env = {{ GREETING = "hi" }}
            volumes = ["data:/", "{node.directory}/shared:/shared:ro"]
            files = {{ "/run/secrets/token" = {{ secret = "token" }} }}
        """
        services = {
            "py": allowed + storage,
            "public": f'{PATIENT}allowed_hosts = ["localhost"]\norca_env = false\nenv = {{ A = "b" }}',
            "closed": PATIENT,
            "small": f'{PATIENT}resources.memory = "64Mi"',
            "hasty": allowed.replace('"4m"', '"1s"'),
            **dict.fromkeys(SLOW, allowed),
        }
        text = "".join(module(name, path="python.wasm", more=more) for name, more in services.items())
        text += module("js", path="javascript.wasm", more=allowed)
        text += module("secure", path="python.wasm", more=f'{PATIENT}domain = "secure.localhost"')
        text += module("hello", more=PATIENT) + module("apart", more=f'{PATIENT}networks = ["other"]')
        node.cli("secrets", "set", "token", stdin=SECRET.encode()).good()
        shutil.copytree(machine_code(), node.data / "wasm/aot", dirs_exist_ok=True)
        node.cli("deploy", node.file("service.toml", text), timeout_s=COMPILE_S).good()
        yield node


def call(node, service, action="", **query):
    reply = node.through_proxy(f"/{service}/{action}?{urlencode(query)}")
    assert reply.status == 200, f"{reply.text}\n{node.cli('logs', service).out}"
    return reply.json()


def logged(node, service, text):
    return until(lambda: text in node.cli("logs", service).good().out, f"{service} logs {text!r}")


def local(server, path="/", scheme="http"):
    return f"{scheme}://127.0.0.1:{server.port}{path}"


class Conversation:
    """A chunked request through the proxy, sent and read one event at a time."""

    def __init__(self, sock, path):
        self.sock, self.http = sock, h11.Connection(h11.CLIENT)
        headers = {"host": "localhost", "transfer-encoding": "chunked", "te": "trailers", "trailer": "x-sum"}
        self.send(h11.Request(method="POST", target=path, headers=list(headers.items())))

    def send(self, event):
        self.sock.sendall(self.http.send(event))

    def receive(self):
        while (event := self.http.next_event()) is h11.NEED_DATA:
            self.http.receive_data(self.sock.recv(65536))
        return event


def test_both_toolchains_serve_requests(node):
    assert call(node, "py") == "Hello from Python"
    assert call(node, "js") == "Hello from JavaScript"
    assert call(node, "js", "timer") != call(node, "js", "timer")


def test_handler_sees_the_request_and_its_output_is_logged(node):
    reply = node.through_proxy("/py/request?a=b", headers={"host": "localhost", "x-a": "1"}, body=b"abc")
    seen = reply.json()
    assert reply.headers["content-type"] == "application/json"
    assert (seen["method"], seen["scheme"], seen["authority"]) == ("Method_Get", "Scheme_Http", "localhost")
    assert (seen["path"], seen["x-a"], seen["length"]) == ("/py/request?a=b", ["1"], 3)
    assert logged(node, "py", "handling /py/request?a=b")


def test_scheme_is_https_behind_tls_and_a_client_cannot_claim_it(node):
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE

    def over_tls():
        with contextlib.suppress(ssl.SSLError, ConnectionError), socket.socket() as sock:
            sock.connect(("127.0.0.1", node.https))
            with context.wrap_socket(sock, server_hostname="secure.localhost") as secured:
                secured.sendall(b"GET /secure/request HTTP/1.1\r\nhost: secure.localhost\r\nconnection: close\r\n\r\n")
                return b"".join(iter(lambda: secured.recv(65536), b""))
        return None

    assert b'"scheme": "Scheme_Https"' in until(over_tls, "the certificate is issued")
    claimed = node.through_proxy("/py/request", headers={"host": "localhost", "x-forwarded-proto": "https"})
    assert claimed.json()["scheme"] == "Scheme_Http"


@pytest.mark.long
def test_request_body_above_10_mib_is_streamed(node):
    body = os.urandom(12 * 2**20)
    seen = node.through_proxy("/py/request", body=body, timeout_s=200).json()
    assert (seen["length"], seen["sha256"]) == (len(body), hashlib.sha256(body).hexdigest())


def test_handler_may_ignore_a_large_body(node):
    assert node.through_proxy("/py/", body=bytes(2**20)).json() == "Hello from Python"


def test_bodies_flow_both_ways_at_once_and_end_with_trailers(node):
    with socket.create_connection(("127.0.0.1", node.ingress), timeout=PATIENCE_S) as sock:
        talk = Conversation(sock, "/py/echo")
        talk.send(h11.Data(data=b"1"))
        assert talk.receive().status_code == 200
        assert talk.receive().data == b"1"
        talk.send(h11.Data(data=b"2"))
        assert talk.receive().data == b"2"
        talk.send(h11.EndOfMessage(headers=[("x-sum", "3")]))
        assert list(talk.receive().headers) == [(b"x-sum", b"3")]


def test_response_ends_when_its_body_is_finished_although_the_guest_runs_on(node):
    assert call(node, "closed", "linger") == "early"


def test_body_shorter_than_its_content_length_does_not_look_complete(node):
    with contextlib.suppress(ConnectionError, IncompleteRead):
        assert node.through_proxy("/py/truncate").status >= 500
    assert logged(node, "py", "the body has 5 bytes, but its Content-Length is 100")


def test_outgoing_http_carries_bodies_headers_and_trailers(node, upstreams):
    url = local(upstreams.http, "/a?b=c")
    reply = call(node, "py", "fetch", url=url, body="text", token_file="/run/secrets/token")
    assert (reply["status"], reply["trailers"]) == (200, {"x-checksum": "42"})
    sent = {"method": "POST", "path": "/a?b=c", "body": "text", "trailers": ["x-sent: all"], "authorization": SECRET}
    assert json.loads(reply["body"]) == sent
    assert json.loads(call(node, "js", "fetch", url=url, body="text")["body"])["body"] == "text"


def test_outgoing_https_verifies_the_certificate(node, upstreams):
    for service in ("py", "js"):
        assert call(node, service, "fetch", url=local(upstreams.https, scheme="https"))["status"] == 200
    untrusted = local(upstreams.untrusted, scheme="https")
    assert call(node, "py", "fetch", url=untrusted) == {"error": "TlsCertificateError"}
    assert not upstreams.untrusted.paths


def test_guest_sets_its_own_timeout(node, upstreams):
    reply = call(node, "py", "fetch", url=local(upstreams.http, "/hang"), timeout_ms=50)
    assert reply == {"error": "ConnectionReadTimeout"}


def test_services_in_a_shared_network_are_reachable_by_name(node):
    for name in ("hello", "hello.default.default.orca.internal"):
        assert call(node, "closed", "fetch", url=f"http://{name}/")["body"] == "module\n"
    assert json.loads(call(node, "js", "fetch", url="http://py/")["body"]) == "Hello from Python"
    text = "GET / HTTP/1.1\r\nhost: hello\r\nconnection: close\r\n\r\n"
    assert call(node, "closed", "tcp", host="hello", port=80, text=text).endswith("module\n")
    assert call(node, "closed", "fetch", url="http://hello:81/") == {"error": "ConnectionRefused"}


def test_service_in_another_network_is_unreachable(node):
    for name in ("apart", "apart.other.default.orca.internal"):
        assert call(node, "closed", "fetch", url=f"http://{name}/") == DENIED


def test_sockets_reach_allowed_hosts(node, upstreams):
    text = "GET /raw HTTP/1.1\r\nconnection: close\r\n\r\n"
    assert '"path": "/raw"' in call(node, "py", "tcp", host="localhost", port=upstreams.http.port, text=text)
    assert call(node, "py", "udp", host="127.0.0.1", port=upstreams.udp.port, text="ping") == "PING"


@pytest.mark.parametrize("service", ["py", "public", "closed"])
def test_no_path_reaches_a_host_that_is_not_allowed(node, upstreams, service):
    """`public` allows the name localhost, but not the address behind it."""
    port = upstreams.unlisted.port
    for host in ("127.0.0.1", "localhost", "[::ffff:127.0.0.1]"):
        assert call(node, service, "fetch", url=f"http://{host}:{port}/") == DENIED
    for action in ("tcp", "udp"):
        assert call(node, service, action, host="127.0.0.1", port=port, text="x") == {"error": "EACCES"}
    assert not upstreams.unlisted.paths
    assert logged(node, service, f"denied access to 127.0.0.1 port {port}: the address is not public")


def test_names_that_are_not_allowed_are_not_looked_up_and_nothing_may_listen(node):
    assert call(node, "public", "lookup", host="localhost") == "127.0.0.1"
    assert "error" in call(node, "closed", "lookup", host="localhost")
    assert call(node, "py", "listen") == {"error": "EACCES"}


def test_api_is_unreachable_even_if_it_is_listed(node):
    for host in ("127.0.0.1", "localhost", "[::ffff:127.0.0.1]"):
        assert call(node, "py", "fetch", url=f"http://{host}:{node.api}/v1/status") == DENIED
    assert call(node, "py", "tcp", host="127.0.0.1", port=node.api, text="x") == {"error": "EACCES"}
    assert "error" in call(node, "js", "fetch", url=f"http://127.0.0.1:{node.api}/v1/status")
    assert logged(node, "py", "it is a port of the node's daemon")


@pytest.fixture
def public_address():
    """An address that counts as public but is no longer in use, on a bridge without ports."""
    name, address = f"public{os.getpid()}", "192.88.99.77"
    subprocess.run(["ip", "link", "add", name, "up", "type", "bridge"], check=True)
    try:
        subprocess.run(["ip", "address", "add", f"{address}/32", "dev", name], check=True)
        yield address
    finally:
        subprocess.run(["ip", "link", "delete", name], check=True)


@pytest.mark.skipif(os.geteuid() != 0, reason="creating a network interface needs root")
def test_public_address_of_the_node_is_reachable_only_if_an_admin_names_it(node, public_address):
    made = node.cli("--json", "token", "create", "--api", "ci", "--role", "deployer", "--project", "blog").good()
    node.cli("domain", "share", "*", "blog").good()
    more = f'{PATIENT}allowed_hosts = ["*", "{public_address}"]'
    deploy = ("deploy", "--project", "blog", node.file("blog.toml", module("guest", path="python.wasm", more=more)))
    node.cli("--token", made.json()["token"], *deploy, timeout_s=COMPILE_S).good()
    with serving(HttpServer(host=public_address)) as server:
        for host in (public_address, f"[::ffff:{public_address}]"):
            assert call(node, "guest", "fetch", url=f"http://{host}:{server.port}/") == DENIED
        for action in ("tcp", "udp"):
            assert call(node, "guest", action, host=public_address, port=server.port, text="x") == {"error": "EACCES"}
        assert not server.paths
        assert logged(node, "blog/guest", "the address belongs to a node")
        node.cli(*deploy).good()
        call(node, "guest", "fetch", url=f"http://{public_address}:{server.port}/approved")
        assert server.paths == ["/approved"]


def test_volume_at_the_root_keeps_files_between_requests(node):
    assert call(node, "py", "files", root=".") == [["b", "hard", "two"], "../two", "1x34", 4, 2000, 2, False]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: call(node, "py", "append", path="/count", text="x"), range(20)))
    assert call(node, "py", "read", path="/count") == "x" * 20


def test_secret_file_is_readable_and_never_on_disk(node):
    assert call(node, "py", "read", path="/run/secrets/token") == SECRET
    small = [path for path in node.data.rglob("*") if path.is_file() and path.stat().st_size < 2**20]
    assert not [path for path in small if SECRET.encode() in path.read_bytes()]


def test_mount_confines_the_guest(node):
    assert call(node, "py", "read", path="/shared/inside.txt") == "inside"
    for path, error in (("up", "EPERM"), ("absolute", "EPERM"), ("../outside.txt", "EPERM"), ("loop", "ELOOP")):
        assert call(node, "py", "read", path=f"/shared/{path}") == {"error": error}
    for path in ("/shared/inside.txt", "/shared/new", "/run/secrets/token"):
        assert call(node, "py", "append", path=path, text="x") == {"error": "EPERM"}
    assert call(node, "closed", "read", path="/etc/passwd") == {"error": "ENOENT"}


def test_wasi_config_serves_the_environment_and_orca_variables_can_be_omitted(node):
    seen = call(node, "py", "config", key="GREETING")
    assert (seen["one"], seen["all"]["ORCA_SERVICE"], seen["env"]["ORCA_SLOT"]) == ("hi", "default/py", "1")
    assert call(node, "public", "config", key="missing") == {"one": None, "all": {"A": "b"}, "env": {"A": "b"}}


def test_command_component_calls_a_service(node):
    text = '[[service]]\nname = "job"\nmodule = "python.wasm"\nworld = "command"\nrestart = "never"\n'
    node.cli("deploy", node.file("job.toml", f'{text}args = ["fetch", "http://hello/"]')).good()
    assert logged(node, "job", r'"body": "module\n"')


def test_guests_that_loop_sleep_or_wait_are_ended_at_their_time_limit(node, upstreams):
    for action in ("loop", "sleep", f"fetch?url={local(upstreams.http, '/hang')}"):
        assert node.through_proxy(f"/hasty/{action}").status == 504
    assert "abandoned" not in node.cli("logs", "hasty").good().out


@pytest.mark.long
def test_guests_that_exhaust_memory_fail_alone(node):
    assert node.through_proxy("/small/eat").status == 500
    assert logged(node, "small", "MemoryError")
    assert node.through_proxy("/small/hoard", timeout_s=200).text.strip() == "500 the guest ran out of memory"
    assert call(node, "small") == "Hello from Python"


@pytest.mark.long
def test_services_waiting_on_a_slow_upstream_stall_no_others(node, upstreams):
    """Five replicas with all 16 of their requests blocked."""
    server, count = upstreams.slow, 16 * len(SLOW)
    with ThreadPoolExecutor(count) as pool:
        try:
            paths = [f"/{name}/fetch?url={local(server, '/hang')}" for name in SLOW * 16]
            blocked = [pool.submit(node.through_proxy, path, timeout_s=240) for path in paths]
            until(lambda: len(server.paths) == count, "every request has reached the upstream", 200)
            assert call(node, "py") == "Hello from Python"
            assert node.through_proxy("/hello").text == "module\n"
            assert node.answers()
            assert not [one for one in blocked if one.done()]
        finally:
            server.release.set()
    assert {one.result().json()["error"] for one in blocked} == {"HttpResponseIncomplete"}
