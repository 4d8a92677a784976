"""Postgres across three hosts, on each transport of the cluster network."""

import shutil
import subprocess
import time
from ipaddress import IPv4Address, IPv4Network

import pytest

from tests.support.hosts.cluster import wait_for
from tests.support.hosts.postgres_client import CLIENT, Client, address_of, deploy, on, remove
from tests.support.hosts.registry import PGDATA
from tests.support.waiting import pause

pytestmark = pytest.mark.steps
RANGE = IPv4Network("10.48.0.0/12")
DOWN_S = 30
SECRET = "a-row-that-nobody-else-may-read"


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
    command = cluster.hosts[1].network.command(
        "tcpdump", "-Z", "root", "-i", "eth0", "--immediate-mode", "-Uw", capture
    )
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


def relay_findings(host):
    return {one["subject"]: one for one in host.ask("/v1/doctor")["findings"] if "slower relay" in one["message"]}


def test_relay_takes_over_while_udp_is_blocked(cluster):
    server, caller, third = cluster.hosts
    client, address = Client(cluster, "shop/app"), address_of(*cluster.replicas("shop/db"))
    caller.network.block("-s", server.address, "-p", "udp", "!", "--dport", "7946")
    wait_for(lambda: client.attempt("select 1", timeout_s=2).returncode == 0, "the relay carries the connection")
    assert not client.is_routed()
    finding = wait_for(lambda: relay_findings(third).get(server.name), "doctor reports the relay")
    assert f"on {caller.name}: allow UDP port 6882 from {server.address}" in finding["mend"]
    assert Client(cluster, "shop/third").is_routed(), "only the blocked pair uses the relay"
    assert client.sql("select 1", address) == "1"
    assert cluster.request(caller, "web.localhost", "/").status == 200
    caller.network.unblock()
    wait_for(client.is_routed, "the tunnel carries it again")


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
