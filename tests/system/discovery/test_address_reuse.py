"""A host with a stale view reaches the service that it named or nothing, whatever has happened to its containers."""

import contextlib
import json
import signal
import socket

import pytest

from tests.support.hosts.cluster import wait_for
from tests.support.service_files import worker
from tests.support.waiting import pause
from tests.system.echo_service import PORT, Client, echo, start

NETWORKS = {
    "leased": "",
    "dynamic": 'networks = { default = { ipam = { config = [{ subnet = "192.168.81.0/24" }] } } }',
}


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
