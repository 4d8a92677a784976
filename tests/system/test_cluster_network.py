"""Postgres, etcd and nginx across three hosts, on each transport of the cluster network."""

import contextlib
import json
import shutil
import subprocess
import time
from ipaddress import IPv4Address, IPv4Network

import pytest
import yaml

from tests.support.hosts.cluster import wait_for
from tests.support.hosts.registry import PGDATA
from tests.support.paths import ROOT
from tests.support.waiting import pause

pytestmark = pytest.mark.docker
RANGE = IPv4Network("10.48.0.0/12")
DOWN_S = 30
SECRET = "a-row-that-nobody-else-may-read"
PSQL = ("psql", "-U", "postgres", "-qAt", "-v", "ON_ERROR_STOP=1")
CLIENT = {"image": "postgres:15", "command": ["sleep", "infinity"], "stop_signal": "SIGKILL", "tmpfs": PGDATA}


@pytest.fixture(scope="module", params=["wireguard", "vxlan"], autouse=True)
def active_transport(request, cluster):
    """One cluster serves both: it starts on the default, and then its nodes are reconfigured one at a time."""
    if request.param != "wireguard":
        for host in cluster.hosts:
            host.stop_daemon()
            host.use_transport(request.param)
            host.spawn("up")
            cluster.wait_for_members()
    return request.param


def on(name, service):
    return {**service, "restart": "always", "deploy": {"placement": {"constraints": [f"node.hostname == {name}"]}}}


def deploy(cluster, project, services, **top_level):
    host = cluster.hosts[0]
    host.path(f"{project}.yaml").write_text(yaml.safe_dump({"name": project, "services": services, **top_level}))
    host.orca("deploy", f"{project}.yaml").good()


def remove(cluster, *services):
    cluster.orca("rm", "--yes", *services)
    wait_for(lambda: not any(map(cluster.replicas, services)), f"{services} are removed")


def address_of(replica):
    (network,) = replica.container["NetworkSettings"]["Networks"].values()
    return network["IPAddress"]


class Client:
    def __init__(self, cluster, service):
        (self.replica,) = cluster.replicas(service)

    def command(self, server):
        env = ("-e", "PGPASSWORD=secret", "-e", "PGCONNECT_TIMEOUT=10")
        container = self.replica.container["Id"]
        return ["docker", "-H", self.replica.host.engine, "exec", "-i", *env, container, *PSQL, "-h", server]

    def attempt(self, statement, server="db", timeout_s=10):
        command = [*self.command(server), "-d", f"connect_timeout={timeout_s}"]
        return subprocess.run(command, input=statement, capture_output=True, text=True, check=False, timeout=120)

    def sql(self, statement, server="db"):
        done = self.attempt(statement, server)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def is_rejected(self, server):
        """Return whether the network, rather than Postgres or DNS, stops a connection."""
        error = self.attempt("select 1", server, timeout_s=2).stderr
        return any(text in error for text in ("timeout expired", "closed the connection", "Connection re"))

    def is_routed(self):
        """Return whether Postgres sees this client's cluster address, which it does not through the relay."""
        return self.attempt("select inet_client_addr()").stdout.strip() == address_of(self.replica)

    @contextlib.contextmanager
    def session(self):
        with subprocess.Popen(self.command("db"), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:

            def ask(statement):
                print(f"{statement};", file=psql.stdin, flush=True)
                return psql.stdout.readline().strip()

            try:
                yield ask
            finally:
                psql.kill()


def test_server_sees_the_address_of_a_client_on_another_host(cluster):
    database = {
        "image": "postgres:15",
        "environment": {"POSTGRES_PASSWORD": "secret"},
        "healthcheck": {"test": ["CMD", "pg_isready", "-h", "127.0.0.1"], "interval": "2s"},
    }
    web = {**CLIENT, "command": "python3 -m http.server 80", "expose": ["80"]}
    web["labels"] = {"orca.domain": "web.localhost", "orca.health": "/"}
    services = {"db": on("n1", database), "web": on("n1", web), "app": on("n2", CLIENT), "third": on("n3", CLIENT)}
    deploy(cluster, "shop", services)
    for service in ("shop/app", "shop/third"):
        client = Client(cluster, service)
        assert IPv4Address(address_of(client.replica)) in RANGE
        wait_for(client.is_routed, f"{service} reaches Postgres through the tunnel")
    client.sql("drop table if exists notes; create table notes (text text)")


def test_only_vxlan_shows_plaintext_on_the_wire(cluster, active_transport, tmp_path):
    client, capture = Client(cluster, "shop/app"), tmp_path / "capture"
    command = cluster.hosts[1].host.command("tcpdump", "-Z", "root", "-i", "eth0", "--immediate-mode", "-Uw", capture)
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tcpdump:
        try:
            assert "listening on" in tcpdump.stderr.readline()
            assert client.sql(f"select repeat('{SECRET}', 20000)") == SECRET * 20_000
            wait_for(lambda: capture.stat().st_size > len(SECRET) * 10_000, "the response is captured")
        finally:
            tcpdump.terminate()
    assert (SECRET.encode() in capture.read_bytes()) is (active_transport == "vxlan")


def test_another_project_cannot_connect(cluster):
    deploy(cluster, "blog", {"app": on("n2", CLIENT)})
    member, outsider = Client(cluster, "shop/app"), Client(cluster, "blog/app")
    service = member.replica.host.docker("exec", member.replica.container["Id"], "getent", "hosts", "db").split()[0]
    for address in (service, address_of(*cluster.replicas("shop/db"))):
        assert member.sql("select 1", address) == "1"
        assert outsider.is_rejected(address), address


def test_network_with_its_own_subnet_crosses_hosts_too(cluster):
    networks = {"default": {"ipam": {"config": [{"subnet": "192.168.77.0/24"}]}}}
    database = {"image": "postgres:15", "environment": {"POSTGRES_PASSWORD": "secret"}, "tmpfs": PGDATA}
    deploy(cluster, "fixed", {"db": on("n1", database), "app": on("n2", CLIENT)}, networks=networks)
    client = Client(cluster, "fixed/app")
    assert address_of(client.replica).startswith("192.168.77.")
    wait_for(lambda: client.attempt(f"select inet_client_addr() << '{RANGE}'").stdout == "t\n", "it is translated")
    remove(cluster, "fixed/db", "fixed/app")


def test_session_and_new_connections_outlive_both_daemons(cluster):
    server, caller, third = cluster.hosts
    client, before = Client(cluster, "shop/app"), cluster.container_starts()
    rows = 0

    def write():
        nonlocal rows
        rows += 1
        assert session("insert into notes values ('kept') returning pg_backend_pid()") == backend
        assert client.sql("select count(*) from notes") == str(rows)

    with client.session() as session:
        backend = session("select pg_backend_pid()")
        server.kill()
        caller.kill()
        end = time.monotonic() + DOWN_S
        while time.monotonic() < end:
            write()
            assert cluster.request(third, "web.localhost", "/").status == 200, "the ingress needs no remote daemon"
            pause(1)
        for host in (caller, server):  # the client's daemon first, which then has no news of Postgres
            host.spawn("up")
            while not host.get("/v1/status").get("leader"):
                write()
            for _ in range(5):
                write()
                assert client.is_routed()
        cluster.wait_for_members()
        cluster.ready_replicas("shop/db")
        write()
    assert before == cluster.container_starts()


def test_relay_takes_over_while_udp_is_blocked(cluster):
    server, caller, _ = cluster.hosts
    client, address = Client(cluster, "shop/app"), address_of(*cluster.replicas("shop/db"))
    caller.host.refuse("-s", server.host.address, "-p", "udp", "!", "--dport", "7946")
    wait_for(lambda: client.attempt("select 1", timeout_s=2).returncode == 0, "the relay carries the connection")
    assert not client.is_routed()
    assert client.sql("select 1", address) == "1"
    assert cluster.request(caller, "web.localhost", "/").status == 200
    caller.host.run(
        "iptables", "-D", "INPUT", "-s", server.host.address, "-p", "udp", "!", "--dport", "7946", "-j", "DROP"
    )
    wait_for(client.is_routed, "the tunnel carries it again")


def etcdctl(replica, *arguments):
    return replica.host.run("docker", "exec", replica.container["Id"], "etcdctl", *arguments)


def test_documented_etcd_example_forms_across_three_hosts(cluster):
    manual = (ROOT / "orca/docs/dns.md").read_text()
    host = cluster.hosts[0]
    host.path("service.toml").write_text(manual.split("```toml\n")[1].split("```")[0])
    host.orca("deploy", "service.toml").good()
    members = cluster.ready_replicas("default/etcd")
    assert len({one.host.name for one in members}) == 3
    wait_for(lambda: etcdctl(members[0], "endpoint", "health", "--cluster").code == 0, "every member is healthy")
    etcdctl(members[0], "put", "greeting", "hello").good()
    for member in members[1:]:
        assert etcdctl(member, "get", "greeting", "--print-value-only").good().out == "hello\n"
    answers = {
        frozenset(one.host.docker("exec", one.container["Id"], "getent", "ahostsv4", "tasks.etcd").split())
        for one in members
    }
    (answer,) = answers
    assert len([word for word in answer if word[0].isdigit()]) == 3
    remove(cluster, "default/etcd")


def test_nginx_with_its_own_resolver_follows_a_redeploy_on_another_host(cluster):
    host = cluster.hosts[0]

    def deploy_nginx(name, node, location):
        config = f"events {{}} http {{ server {{ listen 80; location / {{ {location} }} }} }}"
        command = ["sh", "-c", f"echo '{config}' > /tmp/nginx.conf; exec nginx -c /tmp/nginx.conf -g 'daemon off;'"]
        host.path("service.toml").write_text(
            f'[[service]]\nname = "{name}"\nimage = "nginx:stable"\nport = 80\ndomain = "{name}.localhost"\n'
            f'command = {json.dumps(command)}\nplacement = {{ node = "{node}" }}\n'
        )
        host.orca("deploy", "service.toml").good()
        return cluster.ready_replicas(f"default/{name}")[0]

    deploy_nginx("app", "n2", "return 200 one;")
    fronts = [
        deploy_nginx(name, "n1", f"resolver 127.0.0.11; set $target {target}; proxy_pass http://$target;")
        for name, target in (("full", "app.default.default.orca.internal"), ("bare", "app"))
    ]
    assert [front.get(80, "/").text for front in fronts] == ["one", "one"]
    deploy_nginx("app", "n3", "return 200 two;")
    assert [front.get(80, "/").text for front in fronts] == ["two", "two"]
    remove(cluster, "default/app", "default/full", "default/bare")


def test_removed_node_cannot_connect(cluster):
    removed = cluster.hosts[2]
    client, address = Client(cluster, "shop/third"), address_of(*cluster.replicas("shop/db"))
    wait_for(client.is_routed, "it connects as a member")
    removed.kill()  # so that it keeps its key, routes and rules
    cluster.orca("nodes", "rm", removed.name, "--force")
    wait_for(lambda: client.is_rejected(address), "its tunnel is closed")
    assert client.is_rejected("db")
    assert Client(cluster, "shop/app").is_routed()


def test_host_of_removed_node_rejoins_with_a_new_identity(cluster):
    host = cluster.hosts[2]
    host.docker("rm", "--force", *host.docker("ps", "--all", "--quiet").split())
    host.docker("network", "prune", "--force")
    shutil.rmtree(host.data)
    cluster.join([host])
    cluster.ready_replicas("shop/third")
    wait_for(Client(cluster, "shop/third").is_routed, "it reaches Postgres through the tunnel")
