"""A host with a stale view reaches the service that it named or nothing, whatever has happened to its containers."""

import contextlib
import json
import signal
import socket
from pathlib import Path

import pytest

from tests.support.hosts.cluster import wait_for
from tests.support.hosts.network import socket_in
from tests.support.service_files import worker
from tests.support.waiting import pause
from tests.system.echo_service import PORT, Client, echo, start

NETWORKS = {
    "leased": "",
    "dynamic": 'networks = { default = { ipam = { config = [{ subnet = "192.168.81.0/24" }] } } }',
}
DIAL = f"""
import sys, types, trio
from node.proxy.transport.upstream_pool import dial_local
async def main():
    with trio.move_on_after(2):
        await dial_local(types.SimpleNamespace(needs_mesh=False, host=sys.argv[1], host_port={PORT}))
        return 0
    return 3
sys.exit(trio.run(main))
"""
"""Connects as a proxy worker does whose daemon hangs."""


def responder(client, address):
    with contextlib.suppress(OSError, IndexError), client.open() as connection:
        connection.settimeout(1)
        connection.connect((address, PORT))
        return connection.recv(100).decode().split()[0]
    return None


def receives(host, project, service, sender, address):
    """Return whether a datagram from `sender` to `address` arrives in the container of `service`."""
    with Client(host, service, project).open(socket.SOCK_DGRAM) as server, contextlib.suppress(TimeoutError):
        server.bind(("", PORT))
        server.settimeout(1)
        sender.sendto(b"row", (address, PORT))
        return server.recv(10) == b"row"
    return False


def has_restarted(host, service):
    return any(
        one["is_ready"] and one["restarts"] for one in host.ask(f"/v1/services/{service}")["service"]["allocations"]
    )


def routed_address(client, name):
    """Return the address of a service on another host, once the kernel forwards it."""
    address = client.resolve(name)
    rules = ("iptables", "-t", "nat", "-S", "ORCA-LOCAL-C6120000")
    wait_for(lambda: f"-d {address}/32" in client.host.network.run(*rules), f"{name} is routed")
    return address


@pytest.mark.parametrize("project", NETWORKS)
def test_client_without_a_daemon_never_reaches_the_service_that_started_in_anothers_place(hosts, host, project):
    more, far = NETWORKS[project], hosts[1]
    host.deploy(echo("a", "a", more=more) + echo("caller", node="n2", more=more), "--project", project)
    host.deploy(echo("b", "b", more=more), "--project", project)
    caller = Client(far, "caller", project)
    addresses = {name: routed_address(caller, name) for name in "ab"}
    first = Client(host, "a", project).address
    with caller.open(socket.SOCK_DGRAM) as flow:
        assert receives(host, project, "a", flow, addresses["a"])
        far.send(signal.SIGSTOP)
        try:
            host.orca("stop", f"{project}/a").good()
            wait_for(lambda: not host.container_ids(f"{project}/a"), "a has stopped")
            host.docker("kill", *host.container_ids(f"{project}/b"))
            wait_for(lambda: has_restarted(host, f"{project}/b"), "b is ready again")
            assert responder(caller, addresses["a"]) is None
            assert not receives(host, project, "b", flow, addresses["a"])
            assert (Client(host, "b", project).address == first) is (project == "dynamic")
            wait_for(lambda: responder(caller, addresses["b"]) == "b", "b is reached at the address that it had")
            host.orca("start", f"{project}/a").good()
            assert [responder(caller, addresses[name]) for name in "ab"] == ["a", "b"]
            assert receives(host, project, "a", flow, addresses["a"])
        finally:
            far.send(signal.SIGCONT)
    wait_for(lambda: {one["state"] for one in host.ask("/v1/nodes")["members"]} == {"alive"}, "both nodes are back")


def test_container_that_takes_an_address_while_the_daemon_is_down_gets_none_of_its_traffic(hosts, host):
    more = NETWORKS["dynamic"].replace(".81.", ".82.")
    services = echo("a", "a", more=more) + echo("near", more=more) + echo("far", node="n2", more=more)
    host.deploy(services, "--project", "taken")
    callers = [Client(host, "near", "taken"), Client(hosts[1], "far", "taken")]
    addresses = {one: routed_address(one, "a") for one in callers}
    assert [responder(one, address) for one, address in addresses.items()] == ["a", "a"]
    replica = Client(host, "a", "taken")
    (network,) = host.containers("taken/a")[0]["NetworkSettings"]["Networks"]
    host.kill()
    host.docker("kill", replica.id)
    server = ("busybox", "nc", "-ll", "-p", str(PORT), "-e", "echo", "other")
    options = ("--name", "other", "--network", network, "--ip", replica.address)
    host.docker("run", "--detach", *options, host.containers("taken/near")[0]["Image"], *server)
    namespace = host.docker("inspect", "--format", "{{.NetworkSettings.SandboxKey}}", "other").strip()
    try:
        wait_for(lambda: responder(callers[0], replica.address) == "other", "it is reachable at its own address")
        with socket_in(Path(f"/proc/{host.init}/root{namespace}"), socket.SOCK_DGRAM) as datagrams:
            datagrams.bind(("", PORT))
            datagrams.settimeout(30)
            for caller, address in addresses.items():
                assert responder(caller, address) is None
                with caller.open(socket.SOCK_DGRAM) as sender:
                    sender.sendto(b"for a", (address, PORT))
            assert [host.run("python", "-c", DIAL, one).code for one in (callers[0].address, replica.address)] == [0, 3]
            with callers[0].open(socket.SOCK_DGRAM) as sender:
                sender.sendto(b"for other", (replica.address, PORT))
            assert datagrams.recv(20) == b"for other"
    finally:
        start(host)
        host.docker("rm", "--force", "other")
    for caller, address in addresses.items():
        wait_for(lambda: responder(caller, address) == "a", "a is reached at its new address")  # noqa: B023


def test_other_host_reaches_no_container_that_docker_gave_an_address_in_the_range(hosts, host, client):
    (replica,) = host.containers("default/client")
    options = ("--name", "other", "--network", *replica["NetworkSettings"]["Networks"])
    host.docker("run", "--detach", *options, replica["Image"], "busybox", "nc", "-ll", "-p", str(PORT), "-e", "echo")
    (other,) = json.loads(host.docker("inspect", "other"))[0]["NetworkSettings"]["Networks"].values()
    try:
        for address, is_reached in ((client.address, True), (other["IPAddress"], False)):
            probe = ("busybox", "ping", "-c1", "-W1", address)
            assert (host.run(*probe).code, hosts[1].run(*probe).code == 0) == (0, is_reached)
    finally:
        host.docker("rm", "--force", "other")


def site(project):
    script = f"mkdir -p /tmp/www; echo {project} > /tmp/www/index.html; exec httpd -f -p 8080 -h /tmp/www"
    more = f"""port = 8080
domain = "{project}.test"
networks = {{ edge = {{ name = "sites" }} }}
mounts = [
  {{ source = "files", target = "/data" }},
  {{ kind = "bind", source = "/mnt/{project}", target = "/share", shared = true }},
]
[service.placement]
node = "n1"
"""
    return worker("web", script, more=more)


def test_ingress_without_gossip_never_serves_another_projects_site(cluster, hosts, host):
    far = hosts[1]
    for project in ("shop", "payroll"):
        host.path(f"/mnt/{project}").mkdir(parents=True)
        host.deploy(site(project), "--project", project)

    def served(project):
        return cluster.request(far, f"{project}.test", "/").text.strip()

    wait_for(lambda: [served("shop"), served("payroll")] == ["shop", "payroll"], "both sites respond")
    for one in hosts:
        for protocol in ("tcp", "udp"):
            one.network.block("-p", protocol, "-m", "multiport", "--ports", "7946")
    try:
        host.path("/mnt/shop").rmdir()  # so that it cannot start again
        host.docker("kill", *host.container_ids("shop/web"))
        pause(1)
        host.docker("kill", *host.container_ids("payroll/web"))
        wait_for(lambda: has_restarted(host, "payroll/web"), "payroll is ready again")
        assert served("shop") != "payroll"
        wait_for(lambda: served("payroll") == "payroll", "payroll is served again")
    finally:
        cluster.heal()


def test_replica_gets_a_leased_address_after_its_network_was_pruned_while_the_daemon_was_down(host):
    host.deploy(echo("kept"), "--project", "pruned")
    before = Client(host, "kept", "pruned")
    host.kill()
    host.docker("kill", before.id)
    host.docker("network", "rm", "orca-pruned-default")
    start(host)
    wait_for(lambda: host.container_ids("pruned/kept"), "it runs again")
    after = Client(host, "kept", "pruned")
    assert (after.id, after.address) == (before.id, before.address)


def test_used_up_network_takes_a_new_service_only_once_the_other_host_confirms(hosts, host):
    host.deploy(echo("first"), "--project", "crowded")
    prefix, file = Client(host, "first", "crowded").address.rpartition(".")[0], host.data / "addresses.json"
    host.kill()
    former = {f"{prefix}.{one}": {"owner": f"crowded/gone.{one}", "holders": [f"gone{one}"]} for one in range(2, 255)}
    file.write_text(json.dumps({"leases": former | json.loads(file.read_text())["leases"]}))
    start(host)
    hosts[1].kill()
    host.deploy(echo("second"), "--project", "crowded", "--detach")
    wait_for(lambda: "n2 may still send" in str(host.ask("/v1/services/crowded/second")), "it waits for n2")
    assert not host.container_ids("crowded/second")
    hosts[1].spawn("up")
    wait_for(lambda: host.container_ids("crowded/second"), "it starts")
