"""The dashboard and the API at their domain, through the ingress of two nodes. The tutorial's test has the browser."""

import contextlib
import http.client
import socket
import ssl

import psutil
import pytest

from node.api.auth_throttle import BURST
from tests.support.http_client import Reply
from tests.support.local_cluster import Cluster
from tests.support.service_files import HELLO_WAT
from tests.support.waiting import PATIENCE_S, until

pytestmark = pytest.mark.steps
DOMAIN = "orca.example.test"
BALANCER = "127.0.0.9"
SERVICE = '[[service]]\nname = "web"\nruntime = "wasm"\nmodule = "hello.wat"\nport = 80\n'


class Site:
    def __init__(self, nodes):
        self.nodes = nodes
        self.first, self.second = nodes
        self.first.file("hello.wat", HELLO_WAT)
        self.token = self.first.cli("token", "create", "--api", "ops", "--role=admin", "--json").good().json()["token"]

        ca_pem = until(lambda: self.first.cli("ca", "show", "--ingress").out, "the ingress CA exists")
        self._tls = ssl.create_default_context(cadata=ca_pem)

    def connect(self, node, source="127.0.0.1"):
        (port,) = [view["port"] for view in node.get("/v1/node").json()["ingress"] if view["scheme"] == "https"]
        connection = http.client.HTTPConnection(DOMAIN)
        plain = socket.create_connection(("127.0.0.1", port), PATIENCE_S, (source, 0))
        connection.sock = self._tls.wrap_socket(plain, server_hostname=DOMAIN)
        return contextlib.closing(connection)

    def request(self, node, path, method="GET", *, bearer="", source="127.0.0.1", headers=()):
        fields = dict(headers) | ({"authorization": f"Bearer {bearer}"} if bearer else {})
        with self.connect(node, source) as connection:
            connection.request(method, path, headers=fields)
            with connection.getresponse() as response:
                return Reply(response.status, response.headers, response.read())

    def is_served_by(self, node):
        with contextlib.suppress(ssl.SSLError):
            return self.request(node, "/healthz").text == "ok\n"
        return False

    def deploy(self, settings, *options, command="deploy"):
        return self.first.cli(command, *options, self.first.file("service.toml", SERVICE + settings))


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("nodes"), 2)
    first, second = cluster.nodes
    # The most generous setting for local clients must not apply to the domain.
    first.config = f'https_port = 0\n[api]\ntrust_loopback = true\n[proxy]\ntrusted_proxies = ["{BALANCER}"]\n'
    second.config = "https_port = 0\n[proxy]\nworkers = 2\n"
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.kill_all)
        first.start()
        second.peers = (first.address,)
        second.token = first.make_token(role="worker")
        second.start()
        yield Site(cluster.nodes)


def test_domain_must_be_a_name_that_no_project_has(site):
    for text in ("", "*.example.test", "10.0.0.1", "orca", f"{DOMAIN}:8443", f"{DOMAIN}/ui", "a b.test"):
        assert "invalid domain" in site.first.cli("domain", "dashboard", text).err

    site.deploy(f'domain = "{DOMAIN}"').good()
    assert f"web has a route for {DOMAIN}" in site.first.cli("domain", "dashboard", DOMAIN).err
    assert site.first.cli("domain", "dashboard", "--json").good().json()["domain"] is None


def test_every_node_serves_the_domain_and_requires_a_token(site):
    site.deploy('routes = [{ domain = "*.example.test" }, { domain = "*.example.test", path = "/v1" }]').good()

    assert site.second.cli("domain", "dashboard", "https://Orca.example.test/").good().out == f"https://{DOMAIN}\n"

    for node in site.nodes:
        until(lambda node=node: site.is_served_by(node), f"{node.name} serves the domain")
        assert site.request(node, "/").headers["location"] == "/ui"
        assert site.request(node, "/ui").status == 200
        assert site.request(node, "/v1/session").status == 401
        assert site.request(node, "/v1/session", bearer=site.token).json()["actor"] == "token:ops"
        assert node.through_proxy("/v1/session", DOMAIN).status == 308
        assert node.through_proxy("/v1/session", "shop.example.test").text == "module\n"


def test_not_even_an_admin_deploys_a_route_for_the_domain(site):
    for command in ("plan", "deploy"):
        assert "domain of the dashboard" in site.deploy(f'domain = "{DOMAIN}"\npath = "/v1"', command=command).err
    assert "domain of the dashboard" in site.first.cli("rollback", "web", "--to", "1").err


def test_limits_and_the_audit_log_use_the_address_of_the_client(site):
    def status(source, claimed, bearer=""):
        headers = {"x-forwarded-for": claimed}
        return site.request(site.first, "/v1/login-codes", "POST", bearer=bearer, source=source, headers=headers).status

    assert 429 in {status("127.0.0.2", f"192.0.2.{number}") for number in range(3 * BURST)}
    assert 429 in {status(BALANCER, "198.51.100.7") for _ in range(3 * BURST)}
    assert status("127.0.0.3", "198.51.100.7") == 401
    assert status(BALANCER, "203.0.113.9") == 401

    assert status("127.0.0.2", "192.0.2.1", site.token) == 201
    assert status(BALANCER, "192.0.2.1, 203.0.113.9", site.token) == 201

    def addresses():
        records = site.first.get("/v1/audit?actor=token:ops").json()["records"]
        return len(records) == 2 and {record["origin"].split(":")[1] for record in records}

    assert until(addresses, "both requests are audited") == {"127.0.0.2", "203.0.113.9"}


def test_login_link_and_its_session_work_whichever_node_the_domain_leads_to(site):
    created = site.first.cli("token", "create", "--api", "team", "--role=viewer", "--project=shop", "--json").good()
    site.second.get("/v1/status?consistency=linearizable")
    code = site.request(site.first, "/v1/login-codes", "POST", bearer=created.json()["token"]).json()["code"]
    assert site.request(site.second, "/v1/status", bearer=code).status == 401, "a code only signs in"

    secret = site.request(site.second, "/v1/session", "POST", bearer=code).json()["secret"]

    for node in site.nodes:
        assert site.request(node, "/v1/session", "POST", bearer=code).status == 401
        assert site.request(node, "/v1/session", bearer=secret).json()["projects"] == ["shop"]
        assert site.request(node, "/v1/session", bearer=f"{secret}x").status == 401

    assert site.request(site.first, "/v1/session", "DELETE", bearer=secret).status == 200
    assert [site.request(node, "/v1/session", bearer=secret).status for node in site.nodes] == [401, 401]


@pytest.mark.parametrize("path", ["/v1/leave", "/v1/quorum/recover", "/v1/gossip/pause"])
def test_command_about_one_node_does_not_hit_a_random_one(site, path):
    reply = site.request(site.second, path, "POST", bearer=site.token)
    assert (reply.status, "any node" in reply.text) == (400, True)


def test_silent_stream_ends_after_its_client_has_gone(site):
    def connections_to_itself():
        ends = {(link.laddr, link.raddr) for link in psutil.Process(site.first.pid).net_connections("tcp")}
        return [local for local, remote in ends if (remote, local) in ends]

    with site.connect(site.first) as connection:
        connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_LINGER2, 1)  # by default it lingers for a minute
        target = "/v1/logs?service=default/web&follow=true&tail=0"
        connection.request("GET", target, headers={"authorization": f"Bearer {site.token}"})
        with connection.getresponse() as response:
            assert response.status == 200
            assert connections_to_itself()

    until(lambda: not connections_to_itself(), "the ingress has closed its connection to the API")


def test_domain_survives_a_restart_and_is_free_once_it_is_turned_off(site):
    site.first.kill()
    site.first.start()
    assert site.request(site.first, "/v1/session", bearer=site.token).json()["actor"] == "token:ops"

    assert "no longer served" in site.first.cli("domain", "dashboard", "--off").good().err

    site.deploy(f'domain = "{DOMAIN}"', "--yes").good()
    assert site.first.through_proxy("/", DOMAIN).text == "module\n"
    assert "has no domain" in site.first.cli("domain", "dashboard", "--off").err
