"""Names as containers see them, with and without the daemon."""

import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import dnslib
import psutil
import pytest

from tests.support.service_files import worker
from tests.support.waiting import pause, until
from tests.system.echo_service import Client, echo, start

DOMAIN = "default.default.orca.internal"
NODE_ADDRESS = "198.18.0.1"
OUTSIDE = "192.0.2.7"
HOST_RESOLVER = f"""
from dnslib.server import DNSServer
from dnslib.zoneresolver import ZoneResolver
zone = ZoneResolver("outside.test. 1 A {OUTSIDE}")
DNSServer(zone, address="0.0.0.0", tcp=True).start_thread()
DNSServer(zone, address="0.0.0.0").start()
"""
"""Takes port 53 on every address, as dnsmasq does."""


def lookup(client, name, *, server="127.0.0.11", is_tcp=False):
    """Send one query from a container, without retries or a search list, and return the addresses."""
    query = bytes(dnslib.DNSRecord.question(name).pack())
    with client.open(socket.SOCK_STREAM if is_tcp else socket.SOCK_DGRAM) as connection:
        connection.connect((server, 53))
        connection.sendall(len(query).to_bytes(2) + query if is_tcp else query)
        size = int.from_bytes(connection.recv(2, socket.MSG_WAITALL)) if is_tcp else 4096
        reply = dnslib.DNSRecord.parse(connection.recv(size, socket.MSG_WAITALL))
    return sorted(str(one.rdata) for one in reply.rr)


def accepts(client, address):
    with client.open() as connection:
        return connection.connect_ex((address, 7000)) == 0


def standbys(host):
    """Return the processes that serve DNS without the daemon, or wait to."""
    snapshot = str(host.data / "dns.json")
    return [one for one in psutil.process_iter(["cmdline", "name"]) if snapshot in (one.info["cmdline"] or ())]


def standby_names(host):
    """Return the names as they were listed, because a process may have ended since."""
    return [process.info["name"] for process in standbys(host)]


@pytest.fixture(scope="module", autouse=True)
def _services(cluster):
    cluster.hosts[0].deploy(echo("near") + echo("far", node="n2", replicas=2))


@pytest.fixture(scope="module")
def host_resolver(cluster):
    """Run the first host's resolver, which starts after the daemon and is still there when that restarts."""
    host = cluster.hosts[0]
    command = host.network.command(sys.executable, "-c", HOST_RESOLVER)
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            until(lambda: host.network.run("ss", "-Hlntu", "sport = 53").count("0.0.0.0:53") == 2, "it has port 53")
            yield
        finally:
            process.kill()


def test_ingress_on_udp_port_53_works_beside_service_discovery(hosts, host, client):
    more = 'ports = ["53/udp"]\n[service.ingress]\nudp = [53]\n[service.placement]\nnode = "n1"'
    host.deploy(worker("authority", "sleep 999", more=more))
    query = "import dnslib, sys; print(dnslib.DNSRecord.question('own.test').send(sys.argv[1], timeout=30))"
    with Client(host, "authority").open(socket.SOCK_DGRAM) as server, ThreadPoolExecutor(1) as thread:
        server.bind(("", 53))
        for entry, outsider in (hosts, reversed(hosts)):
            until(lambda entry=entry: entry.network.run("ss", "-Hlnu", "sport = 53"), "the ingress has port 53")
            asked = thread.submit(outsider.network.run, sys.executable, "-c", query, entry.address)
            packet, peer = server.recvfrom(512)
            server.sendto(packet[:2] + b"from the replica", peer)
            assert "from the replica" in asked.result()
    assert client.resolve("near").startswith("198.18.")
    host.orca("rm", "--yes", "authority").good()
    until(lambda: not host.network.run("ss", "-Hlnu", "sport = 53"), "the ingress has released port 53")


@pytest.mark.usefixtures("host_resolver")
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM], ids=["killed", "stopped"])
def test_no_query_fails_while_the_daemon_is_down_or_starting(host, client, number):
    names = [f"{name}.{DOMAIN}" for name in ("near", "near-1", "far", "default-far-2")] + ["outside.test"]

    def responses():
        return [lookup(client, name, server=NODE_ADDRESS, is_tcp=is_tcp) for name in names for is_tcp in (False, True)]

    until(lambda: lookup(client, f"far-2.{DOMAIN}"), "the other host has published its addresses")
    expected = responses()
    assert all(expected)
    host.send(number)
    until(lambda: host.has_ended, "the daemon has exited")
    assert responses() == expected
    assert [client.resolve(name) for name in ("near", "outside.test")] == [expected[0][0], OUTSIDE]
    with ThreadPoolExecutor(1) as thread:
        starting = thread.submit(start, host)
        while not starting.done():
            assert responses() == expected
            pause(0.05)
        starting.result()
    until(lambda: standby_names(host) == ["sh"], "only a new waiting shell is left")


def test_names_resolve_each_time_the_daemon_hangs(host, client):
    expected = lookup(client, f"far.{DOMAIN}")
    for _ in range(2):
        host.send(signal.SIGSTOP)
        try:
            assert lookup(client, f"far.{DOMAIN}", server=NODE_ADDRESS) == expected
            assert [client.resolve("far")] == expected
        finally:
            host.send(signal.SIGCONT)
        until(lambda: standby_names(host) == ["sh"], "only the waiting shell is left")


def test_replica_has_its_names_before_it_is_ready_and_can_bind_to_them(host, client):
    script = "exec httpd -f -p $(busybox ping -c1 -W1 peer-$ORCA_SLOT | busybox awk -F'[()]' 'NR == 1 {print $2}'):7000"
    unready = '[service.readiness]\nexec = ["false"]\n[service.placement]\nnode = "n1"'
    host.deploy(worker("peer", script, replicas=2, more=unready), "--detach")
    until(lambda: len(lookup(client, "tasks.peer")) == 2, "both replicas run")
    for number in "12":
        address = client.resolve(f"peer-{number}")
        assert lookup(client, f"default-peer-{number}.{DOMAIN}") == [address]
        assert address in lookup(client, "tasks.peer", is_tcp=True)
        until(lambda address=address: accepts(client, address), "it listens")
    assert not any(one["restarts"] for one in host.json("ps", "peer")["allocations"])
    assert lookup(client, f"peer-3.{DOMAIN}") == []
    host.orca("rm", "--yes", "peer").good()


def test_redirect_returns_after_a_firewall_reload_and_a_killed_standby_is_replaced(host, client):
    (shell,) = standbys(host)
    shell.kill()
    host.network.run("iptables", "-t", "nat", "-D", "PREROUTING", "-d", NODE_ADDRESS, "-j", "ORCA-DNS-C6120001")
    until(lambda: "ORCA-DNS" in host.network.run("iptables", "-t", "nat", "-S", "PREROUTING"), "it is back")
    assert lookup(client, f"far.{DOMAIN}")
    until(lambda: set(standbys(host)) - {shell}, "another shell waits")


def test_standby_ends_when_its_snapshot_is_deleted_or_the_containers_have_stopped(host, client):
    host.kill()
    assert lookup(client, f"far.{DOMAIN}", server=NODE_ADDRESS)
    (host.data / "dns.json").unlink()
    until(lambda: not standbys(host), "the standby ends")
    start(host)
    until(lambda: standbys(host), "a shell waits")
    host.kill()
    assert lookup(client, f"far.{DOMAIN}", server=NODE_ADDRESS)
    host.docker("kill", *host.docker("ps", "-q").split())
    until(lambda: not standbys(host), "the standby ends")
    assert "ORCA-DNS" not in host.network.run("iptables", "-t", "nat", "-S")
    assert (host.data / "dns-standby.log").read_text() == ""


def test_node_that_leaves_while_its_engine_hangs_keeps_no_container_or_standby(hosts, host):
    leaving = hosts[1]
    assert standbys(leaving)
    assert leaving.container_ids()
    leaving.freeze_engine()
    try:
        until(lambda: "lost the connection to Docker" in leaving.log, "the daemon has noticed")
        leaving.orca("leave", "--force").good()
        until(lambda: "drained client connections" in leaving.log, "the daemon is about to exit")
    finally:
        leaving.thaw_engine()
    until(lambda: leaving.has_ended and not standbys(leaving), "nothing is left running")
    assert "ORCA-DNS" not in leaving.network.run("iptables", "-t", "nat", "-S")
    assert not leaving.container_ids()
