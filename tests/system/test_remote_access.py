"""Every command through every node of three hosts, over the network, and while one of them is down."""

import json
import re
import time

import pytest

from tests.support.hosts.cluster import member_state, running_cluster
from tests.support.screen import screen
from tests.support.service_files import HELLO_WAT
from tests.support.waiting import WaitTimeoutError, until
from tests.system.api_consistency import differences, reading

pytestmark = pytest.mark.steps
SERVICE = """[[service]]
name = "hello"
runtime = "wasm"
module = "hello.wat"
port = 80
path = "/hello"
replicas = 3
[service.placement]
spread = "zone"
"""
AGE = re.compile(r" \d+\w+ ago")


def listen_on_n2(host):
    if host.name == "n2":
        host.options = ("--api", "0.0.0.0:6880")


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([None] * 3, configure=listen_on_n2, has_workstation=False) as running:
        yield running


@pytest.fixture(scope="module")
def hosts(cluster):
    return cluster.hosts


def replicas(host):
    found = host.get("/v1/allocations?service=default/hello").get("allocations", ())
    return [one for one in found if one["desired"] == "running"]


def ready(host, count):
    found = replicas(host)
    return len(found) == count and all(replica["is_ready"] for replica in found)


def assert_same_responses(hosts):
    for path in reading("hello"):
        left = []

        def is_same(path=path, left=left):
            left[:] = differences(hosts, path)
            return not left

        try:
            until(is_same, f"the same response to {path}")
        except WaitTimeoutError:
            raise AssertionError("\n".join(left[:20])) from None
    assert len({AGE.sub("", host.orca("logs", "hello").out) for host in hosts}) == 1


def test_any_node_accepts_changes_and_all_return_the_same_responses(hosts):
    first = hosts[0]
    for host in hosts:
        host.path("hello.wat").write_text(HELLO_WAT)
        host.path("service.toml").write_text(SERVICE)
        host.orca("plan", "service.toml").good()
    hosts[1].orca("deploy", "service.toml").good()
    for host in hosts:
        until(lambda host=host: ready(host, 3), f"{host.name} sees three ready replicas")
        assert len({replica["node"] for replica in replicas(host)}) == 3
        assert host.request("/hello") == "module\n"
    for number, host in enumerate(hosts):
        host.orca("scale", f"hello={4 + number}").good()
        other = hosts[(number + 1) % 3]
        until(lambda other=other, count=4 + number: ready(other, count), "the new number everywhere")
        host.orca("restart", "hello").good()
    for number, words in enumerate(
        (("ps", "hello"), ("stats",), ("logs", "hello"), ("quorum",), ("nodes",), ("events",))
    ):
        assert hosts[number % 3].orca(*words).code == 0, words
    assert_same_responses(hosts)
    statuses = [host.ask("/v1/status") for host in hosts]
    assert {status["observation"]["observer"] for status in statuses} == {
        n["facts"]["id"] for n in statuses[0]["nodes"]
    }
    for words in (("rollback", "hello", "--to", "1"), ("stop", "hello"), ("start", "hello")):
        hosts[2].orca(*words).good()
    until(lambda: ready(first, 3), "as deployed")


def test_each_node_proxies_to_a_replica_on_another_node(hosts):
    lone = SERVICE.replace('"hello"', '"lone"').replace("/hello", "/lone").replace("replicas = 3", "replicas = 1")
    hosts[0].deploy(lone)
    for host in hosts:
        responses = {host.request("/lone") for _ in range(5)}
        assert responses == {"module\n"}, f"{host.name}: {responses}"
    hosts[2].orca("rm", "-y", "lone").good()


def test_doctor_reports_open_links_and_a_remedy_for_a_closed_one(hosts):
    first, second, third = hosts
    reply = json.loads(third.orca("doctor", "--json").out)
    assert [one for one in reply["findings"] if one["severity"] == "error"] == []
    assert all(len(one["report"]["links"]) == 6 for one in reply["nodes"])
    closed = (
        ("udp", "7946", "n1 cannot reach n2 over gossip (UDP)"),
        ("tcp", "7946", "n1 cannot reach n2 over gossip (TCP)"),
        ("tcp", "6881", "n1 cannot connect to n2 over the mesh (TCP)"),
    )
    for protocol, port, _ in closed:  # open connections stay, and only new ones are blocked
        begins = ("--syn",) if protocol == "tcp" else ()
        second.network.block("-s", first.address, "-p", protocol, "--dport", port, *begins)
    try:
        done = third.orca("doctor")
    finally:
        second.network.unblock()
    assert done.code == 1
    for protocol, port, words in closed:
        assert words in done.out
        assert f"on n2: `iptables -I INPUT -p {protocol} --dport {port} -j ACCEPT`" in done.out
    assert done.out.count("one-way link") == len(closed), "the other way is open"


@pytest.fixture(scope="module")
def keys(hosts):
    """The credentials for a node on another host. Only n2 listens on the network."""
    first = hosts[0]
    authorities = "".join(one["certificate"] for one in first.json("ca", "show")["authorities"])
    for host in hosts:
        host.path("ca.pem").write_text(authorities)
    token = first.json("token", "create", "--api", "me", "--role", "viewer")["token"]
    return {"ORCA_TOKEN": token, "ORCA_CA": "ca.pem"}


def test_shell_connects_to_another_host_or_reports_what_is_missing(hosts, keys):
    first = hosts[0]
    token, authority = ("--token", keys["ORCA_TOKEN"]), ("--ca", keys["ORCA_CA"])
    for given, name, why in (
        ((*token, *authority), "n3", "n3 listens only on loopback; on this host, n1 responds"),
        (token, "n2", "certificate verify failed"),
        (authority, "n2", "an API token is required"),
    ):
        refused = first.orca(*given, "shell", "-c", f"use {name}")
        assert refused.code == 5, refused
        assert why in refused.err
        assert "--api 0.0.0.0:6880" in refused.err
    assert "seen by n2" in first.orca(*token, *authority, "shell", "-c", "use n2 && status").good().out


def test_metrics_are_scraped_from_another_host_with_a_token(hosts, keys):
    scrape = ("curl", "-sk", f"https://{hosts[1].address}:6880/metrics")
    assert "an API token is required" in hosts[0].network.run(*scrape)
    assert 'node="n2"' in hosts[0].network.run(*scrape, "-H", f"authorization: Bearer {keys['ORCA_TOKEN']}")


def kill_under_shells(host, keys):
    """Kill its node: a shell there that has the keys goes on with n2, and one without says what it lacks."""
    with (
        screen("shell", environ=keys, rows=60, columns=500, host=host) as able,
        screen("shell", columns=500, host=host) as unable,
    ):
        for shell in (able, unable):
            shell.wait_for("3 of 3 alive")
        host.kill()
        for shell in (able, unable):
            shell.type("status")
            shell.press("Enter")
        assert "switched to n2" in able.wait_for("seen by n2")
        assert "no other node is reachable: n1 listens only on loopback" in unable.wait_for("$ORCA_CA")


def test_commands_work_with_one_node_dead_and_mark_its_data_as_stale(cluster, hosts, keys):
    first, second, third = hosts
    kill_under_shells(third, keys)
    for host in (first, second):
        until(lambda host=host: member_state(host, third) == "failed", "the dead node is found")
    for host in (first, second):
        (gone,) = [member for member in host.json("nodes")["members"] if member["name"] == "n3"]
        assert gone["state"] == "failed"
        assert gone["state_age_ms"] >= 0
        began = time.monotonic()
        host.orca("logs", "hello")
        host.orca("stats").good()
        host.orca("status").good()
        assert time.monotonic() - began < 60
        doctor = host.orca("doctor")
        assert "n3" in doctor.out
        assert "none, seen" in doctor.out
        host.orca("restart", "hello", "--detach").good()
        assert host.request("/hello") == "module\n"
    assert_same_responses((first, second))
    third.spawn("up")
    cluster.wait_for_members()
    until(lambda: ready(first, 3), "all replicas are ready again")
