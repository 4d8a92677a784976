"""Managed DNS and floating IPs while daemons stop, hang or are cut off. `test_host_loss` has the power cuts."""

import signal

import pytest

from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.floating_ip import floating_ip
from tests.support.hosts.name_server import managed_zone
from tests.support.knot import ZONE, needs_knot
from tests.support.service_files import HELLO_WAT
from tests.support.waiting import pause

pytestmark = [pytest.mark.steps, needs_knot]
DOMAIN = f"www.{ZONE}"
SERVICE = f'[[service]]\nname = "web"\nruntime = "wasm"\nmodule = "hello.wat"\nport = 80\ndomains = ["{DOMAIN}"]\n'
HOOK = (
    """[public]\nfloating_ip_command = ["sh", "-c", 'echo "$ORCA_NODE_NAME $*" >> /tmp/calls; test -e /tmp/ok', "-"]"""
)


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([None] * 3) as running:
        for number, network in enumerate([*(host.network for host in running.hosts), running.client], 1):
            network.run("ip", "address", "add", f"fd00::{number}/64", "dev", "eth0", "nodad")
        running.workstation.path("hello.wat").write_text(HELLO_WAT)
        running.hosts[0].deploy(SERVICE)
        yield running


@pytest.fixture(scope="module")
def zone(cluster):
    with managed_zone(cluster) as managed:
        yield managed


@pytest.fixture(scope="module")
def floating(cluster):
    with floating_ip(cluster) as added:
        yield added


def wait_served(cluster, address):
    url = f"http://[{address}]/" if ":" in address else f"http://{address}/"
    curl = f"curl -sg --noproxy '*' -m 2 -o /dev/null -w '%{{http_code}}' -H 'host: {DOMAIN}' '{url}' || true"
    wait_for(lambda: cluster.client.run("sh", "-c", curl) == "200", f"{address} serves the site")


def wait_announced(cluster, floating, holder):
    """The client sends nothing meanwhile, so only an announcement can update its cache."""
    mac = holder.network.run("ip", "-brief", "link", "show", "eth0").split()[2]
    wait_for(lambda: mac in cluster.client.run("ip", "neighbor", "show", floating.address), "the client knows the MAC")


def problem_of(host, address):
    views = host.get("/v1/public-address").get("floating_ips", ())
    return next((one["problem"] for one in views if one["address"] == address), "")


def test_drain_moves_records_and_addresses_which_are_never_a_source(cluster, zone, floating):
    zone.wait_for_hosts(DOMAIN, cluster.hosts)
    with floating_ip(cluster, "fd00::5") as ipv6:
        for one, peer in ((floating, cluster.client.address), (ipv6, "fd00::4")):
            holder = one.wait_for_holder()
            assert f"src {one.address} " not in holder.network.run("ip", "route", "get", peer)
            wait_served(cluster, one.address)
            cluster.orca("drain", holder.name)
            wait_announced(cluster, one, one.wait_for_holder(other_than=holder))
            wait_for(lambda holder=holder: holder.address not in zone.addresses(DOMAIN), "the node is withdrawn")
            cluster.orca("undrain", holder.name)
        cluster.orca("address", "floating", "rm", ipv6.address)
        wait_for(lambda: not ipv6.holders(), "the removed address is gone")


def test_address_of_another_machine_is_not_taken(cluster):
    host = cluster.hosts[0]
    assert "address of node" in host.orca("address", "floating", "add", host.address).err
    for address in (cluster.client.address, "fd00::4"):
        url = f"http://localhost/v1/public-address/floating-ips/{address}"
        host.run("curl", "-sf", "--unix-socket", f"{host.data}/api.sock", "-X", "PUT", "--json", "{}", url).good()
        wait_for(lambda address=address: "another machine" in problem_of(host, address), "the conflict is reported")
        assert not any(f" {address}/" in one.network.run("ip", "address") for one in cluster.hosts)
        cluster.orca("address", "floating", "rm", address)


def test_reload_keeps_the_address(floating):
    """This precedes the network faults, because a failed link can still move the address just after it is healed."""
    holder, changes = floating.wait_for_holder(), len(floating.history)
    holder.reload_daemon()
    wait_for(lambda: "valid_lft 3sec" in holder.network.run("ip", "address"), "the normal lease applies again")
    assert floating.history[changes:] == []


def test_node_that_reaches_no_replica_is_withdrawn(cluster, zone):
    def only_replica():
        placed = [one for one in cluster.service("default/web")["allocations"] if one["desired"] == "running"]
        return len(placed) == 1 and placed[0]["is_ready"] and placed[0]

    replica = wait_for(only_replica, "the replica has settled")
    source = next(one for one in cluster.hosts if one.get("/v1/node")["facts"]["id"] == replica["node"])
    host = next(one for one in cluster.others(source) if one is not cluster.leader())
    host.network.block("-s", source.address, "-p", "tcp")
    wait_for(lambda: "cannot reach the replicas" in str(host.get("/v1/public-address")), "the node notices")
    wait_for(lambda: host.address not in zone.addresses(DOMAIN), "the node is withdrawn")
    cluster.heal()


def test_frozen_daemon_loses_the_address_before_another_takes_it(cluster, zone, floating):
    holder = floating.wait_for_holder()
    holder.send(signal.SIGSTOP)
    floating.wait_for_holder(other_than=holder)
    wait_for(lambda: holder.address not in zone.addresses(DOMAIN), "the node is withdrawn")
    holder.send(signal.SIGCONT)
    cluster.wait_for_members()
    floating.assert_exclusive()


def test_cut_off_leader_changes_no_record(cluster, zone, floating):
    leader = cluster.leader()
    for other in cluster.others(leader):
        leader.network.block("-s", other.address)
        other.network.block("-s", leader.address)

    def is_settled():
        alone = [one["name"] for one in leader.get("/v1/public-address")["nodes"] if not one["problem"]] == [
            leader.name
        ]
        return alone and leader.address not in zone.addresses(DOMAIN)

    wait_for(lambda: leader.get("/v1/node")["is_leader"] is False, "the leader steps down")
    changes = leader.log.count("changed DNS records")
    wait_for(is_settled, "each side considers the other dead")
    floating.wait_for_holder(other_than=leader)
    assert zone.addresses(DOMAIN)
    assert leader.log.count("changed DNS records") == changes
    cluster.heal()


def test_address_and_records_outlast_the_quorum(cluster, zone, floating):
    holder = floating.wait_for_holder()
    for other in cluster.others(holder):
        other.kill()
    pause(7)  # longer than a lease
    assert floating.holders() == [holder]
    assert zone.addresses(DOMAIN)
    for other in cluster.others(holder):
        other.path("/etc/cluster.toml").write_text(HOOK)
        other.options = ("--config", "/etc/cluster.toml")
    cluster.heal()


def test_failing_hook_is_reported_and_another_node_takes_over(cluster, zone, floating):
    (plain,) = [host for host in cluster.hosts if not host.options]
    first, second = cluster.others(plain)
    plain.stop_daemon()
    wait_for(lambda: problem_of(first, floating.address).count("exited with code 1") == 2, "both nodes have tried")
    assert "floating_ip_command exited" in first.orca("doctor").out
    assert second.path("/tmp/calls").read_text().startswith(f"{second.name} assign {floating.address}\n")
    for host in (first, second):
        host.path("/tmp/ok").touch()
    wait_for(lambda: first.get("/v1/public-address")["floating_ips"][0]["holder"], "a retry succeeds")
    wait_served(cluster, floating.address)
    assert plain.address not in zone.addresses(DOMAIN)
    assert not any(zone.knot.secret in host.log or "Traceback" in host.log for host in cluster.hosts)
