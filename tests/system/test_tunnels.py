"""Tunnels between nodes on hosts without engines: real daemons, interfaces and packets, but no containers."""

import contextlib
import json
import os
import signal
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.hosts.cluster import running_cluster
from tests.support.waiting import PATIENCE_S, until

pytestmark = pytest.mark.steps
PORT = 6882
PATHS = {"vxlan": {"vxlan"}, "wireguard": {"wireguard", "wireguard-go"}}
FIRST_TRANSPORTS = os.environ.get("ORCA_FIRST_TRANSPORTS", "wireguard").split()


def transport_of(node):
    return "vxlan" if "vxlan" in node.path("/etc/cluster.toml").read_text() else "wireguard"


@pytest.fixture(scope="module", params=FIRST_TRANSPORTS)
def cluster(request):
    def configure(host):
        host.use_transport(request.param)
        host.network.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/conf/all/rp_filter")

    with running_cluster([None] * 3, size=1, configure=configure) as running:
        first, *others = running.hosts
        assert leftovers(first) == [], "a single node sets up nothing"
        running.provision(others)
        for host in others:
            configure(host)
        running.join(others)
        wait_for_tunnels(running.hosts)
        yield running


@pytest.fixture
def nodes(cluster):
    """The steps remove one node, change the transport and then dissolve the cluster."""
    return cluster.hosts


def members(nodes):
    return [node for node in nodes if not node.has_ended]


def doctor(node):
    with contextlib.suppress(OSError):
        return node.ask("/v1/doctor")
    return {}


def paths(node):
    """The path between each pair of nodes that report to `node`."""
    examined = doctor(node).get("nodes", [])
    names = {one["node"]: one["name"] for one in examined}
    return {
        (one["name"], names.get(path["peer"])): path["kind"]
        for one in examined
        for path in one.get("report", {}).get("tunnel", {}).get("paths", [])
    }


def wait_for_tunnels(nodes):
    nodes, kinds = members(nodes), PATHS[transport_of(nodes[0])]
    pairs = [(one.name, other.name) for one in nodes for other in nodes if one is not other]
    until(lambda: set(map(paths(nodes[0]).get, pairs)) <= kinds, f"all paths are {kinds}")


def warnings(node, text):
    found = [one for one in doctor(node).get("findings", []) if text in one["message"]]
    assert all(one["severity"] == "warning" for one in found)
    return {one["subject"]: one for one in found}


def link(node):
    return json.loads(node.network.run("ip", "-json", "address", "show", "dev", "orca0"))[0]


def address(node):
    return link(node)["addr_info"][1]["local"]


def subnet(node):
    return address(node).removesuffix(".1") + ".0/20"


def wg(node, field):
    return subprocess.run(node.inside("wg", "show", "orca0", field), capture_output=True, text=True, check=True).stdout


def processes(node, program):
    pids = subprocess.run(["ip", "netns", "pids", node.network.name], capture_output=True, text=True, check=True).stdout
    found = []
    for pid in pids.split():
        with contextlib.suppress(OSError):
            found += [int(pid)] if Path(f"/proc/{pid}/comm").read_text().strip() == program else []
    return found


def configuration(node):
    return node.network.run("sh", "-c", "ip -o link; ip route; ip neighbour; bridge fdb; iptables-save -t mangle")


def leftovers(node):
    lines = [line for line in configuration(node).splitlines() if "orca" in line.lower() or "unreachable" in line]
    return [*lines, *processes(node, "wireguard-go"), *node.data.glob("tunnel.key")]


@contextlib.contextmanager
def connection(client, server):
    """Yield a function that asserts that one TCP connection between the tunnel addresses carries full-size packets."""
    with server.network.tcp_socket() as listener, client.network.tcp_socket() as near:
        listener.bind((address(server), 0))
        listener.listen()
        near.settimeout(PATIENCE_S)
        near.connect(listener.getsockname())
        far, (source, _) = listener.accept()
        assert source == address(client)

        def transfer():
            sent = os.urandom(8000)
            near.sendall(sent)
            with far.makefile("rb") as stream:
                assert stream.read(len(sent)) == sent

        with far:
            far.settimeout(PATIENCE_S)
            transfer()
            yield transfer


def check_interface(nodes):
    first, second, _ = nodes
    transport = transport_of(first)
    with connection(first, second):
        assert link(first)["addr_info"][0]["local"] == "169.254.79.1"
        assert link(first)["mtu"] == {"wireguard": 1440, "vxlan": 1450}[transport]
    shown, count = first.orca("doctor").good().out, len(members(nodes))
    assert shown.count(f" {transport}") == count * (count - 1), shown
    assert "relay" not in shown


def check_restart(nodes):
    first, second, _ = nodes

    def interfaces():
        return [(link(one)["ifindex"], processes(one, "wireguard-go")) for one in (first, second)]

    with connection(first, second) as transfer:
        before = interfaces()
        first.kill()
        second.send(signal.SIGTERM)
        second.process.wait(PATIENCE_S)
        transfer()
        with connection(second, first):
            pass
        with subprocess.Popen(first.network.command("ip", "-4", "monitor", "route"), stdout=subprocess.PIPE) as monitor:
            try:
                first.spawn("up")
                second.spawn("up")
                wait_for_tunnels(nodes)
            finally:
                monitor.terminate()
            assert monitor.stdout.read() == b""
        transfer()
        assert interfaces() == before


def check_repair(nodes):
    first, second, _ = nodes
    with connection(first, second) as transfer:
        target = address(second)
        first.send(signal.SIGSTOP)
        try:
            if daemons := processes(first, "wireguard-go"):
                os.kill(daemons[0], signal.SIGKILL)
            else:
                first.network.run("ip", "link", "delete", "orca0")
            until(lambda: "orca0" not in first.network.run("ip", "link"), "the interface is gone")
            route = subprocess.run(first.inside("ip", "route", "get", target), capture_output=True, check=False)
            assert b"No route to host" in route.stderr, "packets must not take the default route"
        finally:
            first.send(signal.SIGCONT)
        transfer()
    wait_for_tunnels(nodes)


@pytest.mark.parametrize("check", [check_interface, check_restart, check_repair])
def test_tunnel_carries_traffic_outlives_the_daemons_and_is_repaired(nodes, check):
    check(nodes)


def test_private_key_stays_private(nodes):
    key = nodes[0].data / "tunnel.key"
    assert stat.S_IMODE(key.stat().st_mode) == 0o600
    assert key.read_text().strip() not in nodes[0].log


def test_doctor_finds_a_path_that_loses_large_packets(nodes):
    first, second, third = nodes
    second.network.block("-s", first.address, "-p", "udp", "--dport", str(PORT), "-m", "length", "--length", "1500")
    try:
        found = until(lambda: warnings(third, "full-size packets").get("n1"), "doctor reports the MTU")
        assert "reaches n2 over" in found["message"]
        if transport_of(first) == "wireguard":  # the alert takes 15 s, and is the same for each transport
            until(lambda: "smaller MTU" in third.orca("alerts", "--json").out, "an alert names the MTU", 60)
    finally:
        second.network.unblock()


def test_removed_node_is_forgotten_by_its_peers_and_cleans_up(nodes):
    first, second, third = nodes
    traces = [subnet(third), f"{address(third)} ", f"-s {third.address}/", f"dst {third.address} "]
    key = wg(third, "public-key").strip() if transport_of(third) == "wireguard" else ""
    first.orca("nodes", "rm", "n3", "--force").good()
    for node in (first, second):
        until(lambda node=node: not any(one in configuration(node) for one in traces), "n3 is forgotten")
        assert not key or key not in wg(node, "peers")
    until(lambda: not leftovers(third), "the removed node cleans up")
    third.kill()


def test_nodes_with_different_transports_have_no_tunnel_until_they_agree(nodes):
    first, second, _ = nodes
    old = transport_of(first)
    (new,) = PATHS.keys() - {old}

    def change(node):
        node.kill()
        node.use_transport(new)
        node.spawn("up")

    change(second)
    found = until(lambda: warnings(first, f"uses {old} and n2 uses {new}").get("n1"), "doctor says why")
    assert "[network] transport" in found["mend"]
    until(lambda: warnings(first, f"uses {new} and n1 uses {old}"), "n2 agrees")
    for node in (first, second):
        assert node.network.run("ip", "route", "show", "dev", "orca0") == ""
    change(first)
    wait_for_tunnels(nodes)
    assert ("VXLAN" in configuration(first)) == (new == "vxlan")
    assert new == "wireguard" or processes(first, "wireguard-go") == []


@pytest.mark.parametrize("check", [check_interface, check_restart, check_repair])
def test_tunnel_also_works_after_switching_to_the_other_transport(nodes, check):
    check(nodes)


def dropped(node, chain):
    """The number of packets that the rules of a VXLAN chain have dropped."""
    rows = node.network.run("iptables", "-t", "mangle", "-nvxL", f"ORCA-VXLAN-{chain}-0").splitlines()
    return sum(int(row.split()[0]) for row in rows if " DROP " in row)


def send_datagram(host, destination):
    program = f"import socket; socket.socket(type=socket.SOCK_DGRAM).sendto(b'hello', ({destination!r}, {PORT}))"
    host.run(sys.executable, "-S", "-c", program)


def test_vxlan_port_is_closed_to_other_hosts_and_to_containers_also_after_a_firewall_reload(nodes):
    first, second, third = nodes
    if transport_of(first) != "vxlan":
        for node in (first, second):
            node.kill()
            node.use_transport("vxlan")
            node.spawn("up")
        wait_for_tunnels(nodes)
    first.network.run("sh", "-c", "iptables -t mangle -F && iptables -t mangle -X")
    until(lambda: "-A ORCA-VXLAN-IN-0 -j DROP" in configuration(first), "the rules are restored")
    assert "-j ACCEPT" not in configuration(first)
    # The removed node's host also stands in for a container: it has a link to n1, which forwards its packets.
    first.network.run(
        "ip", "link", "add", "br-test", "type", "veth", "peer", "name", "eth1", "netns", third.network.name
    )
    for host, device, own in ((first.network, "br-test", "192.168.79.1"), (third.network, "eth1", "192.168.79.2")):
        host.run("sh", "-c", f"ip address add {own}/24 dev {device} && ip link set {device} up")
    first.network.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
    third.network.run("ip", "route", "add", second.address, "via", "192.168.79.1")
    for destination, chain in ((first.address, "IN"), ("192.168.79.1", "IN"), (second.address, "FWD")):
        before = dropped(first, chain)
        send_datagram(third.network, destination)
        until(lambda chain=chain, before=before: dropped(first, chain) > before, f"a drop for {destination}")
    with connection(first, second):
        pass


def test_leaving_removes_everything(nodes):
    first, second, _ = nodes
    second.orca("leave").good()
    assert second.process.wait(PATIENCE_S) == 0
    assert leftovers(second) == []
    until(lambda: not leftovers(first), "the last node cleans up")
