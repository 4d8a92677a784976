"""Three computers, `orca up`, a token, `orca join` twice: then every command on every node, with one of them dead, and
one that was removed locked out."""

import json
import re
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.support.hosts.network import hosts, need_namespaces
from tests.support.screen import screen
from tests.support.service_files import HELLO_WAT
from tests.support.waiting import until
from tests.system.api_consistency import differences, reading
from tests.system.computers import SETTLE_S, Computer, alive, join_all, state_of, voters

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
LOCKED_OUT_S = 5.0
"""What is promised; the nodes are asked by their sockets, so that nothing but the nodes takes time."""


@pytest.fixture(scope="module")
def computers() -> Iterator[Sequence[Computer]]:
    need_namespaces()
    with hosts(3) as places, tempfile.TemporaryDirectory(prefix="orca-three-", ignore_cleanup_errors=True) as made:
        found = []
        for number, host in enumerate(places, 1):
            directory = Path(made) / f"n{number}"
            directory.mkdir()
            found.append(Computer(host, directory, f"n{number}"))
        found[1].options += ("--api", "0.0.0.0:6880")
        try:
            join_all(found)
            yield found
        except BaseException:
            for one in found:
                print(f"---- log of {one.name}\n{one.log[-4000:]}")  # noqa: T201
            raise
        finally:
            for one in found:
                if one.process is not None and one.process.poll() is None:
                    one.kill()


def copies(one: Computer) -> list[Any]:
    reply = one.json("ps", "hello")
    return [] if reply is None else [copy for copy in reply["allocations"] if copy["desired"] == "running"]


def ready(one: Computer, count: int) -> bool:
    found = copies(one)
    return len(found) == count and all(copy["is_ready"] for copy in found)


def say_the_same(computers: Sequence[Computer]) -> None:
    """To every question that can be asked, but for who looks and how old what he sees is."""
    for path in reading("hello"):
        left: list[str] = []

        def is_same(path: str = path, left: list[str] = left) -> bool:
            left[:] = differences(computers, path)
            return not left

        try:
            until(is_same, f"the same answer to {path}", SETTLE_S)
        except AssertionError:
            raise AssertionError("\n".join(left[:20])) from None
    assert len({AGE.sub("", one.orca("logs", "hello").out) for one in computers}) == 1


def test_any_node_accepts_changes_and_all_return_the_same_responses(computers: Sequence[Computer]) -> None:
    """The README's tour, word for word, needs containers: `test_bed.py` takes it."""
    first = computers[0]
    (first.directory / "hello.wat").write_text(HELLO_WAT)
    path = first.directory / "service.toml"
    path.write_text(SERVICE)
    for one in computers:
        assert one.orca("plan", str(path)).code == 0
    computers[1].orca("deploy", str(path)).good()
    for one in computers:
        until(lambda one=one: ready(one, 3), f"{one.name} sees three ready copies", SETTLE_S)  # type: ignore[misc] # bound now
        assert len({copy["node"] for copy in copies(one)}) == 3
        assert one.request("/hello") == "module\n"
    for number, one in enumerate(computers):
        one.orca("scale", f"hello={4 + number}").good()
        other = computers[(number + 1) % 3]
        until(lambda other=other, count=4 + number: ready(other, count), "the new number everywhere", SETTLE_S)  # type: ignore[misc] # bound now
        one.orca("restart", "hello").good()
    for number, words in enumerate(
        (("ps", "hello"), ("stats",), ("logs", "hello"), ("quorum",), ("nodes",), ("events",))
    ):
        assert computers[number % 3].orca(*words).code == 0, words
    say_the_same(computers)
    statuses = [one.ask("/v1/status") for one in computers]
    assert {status["observation"]["observer"] for status in statuses} == {
        n["facts"]["id"] for n in statuses[0]["nodes"]
    }
    for words in (("rollback", "hello", "--to", "1"), ("stop", "hello"), ("start", "hello")):
        computers[2].orca(*words).good()
    until(lambda: ready(first, 3), "as deployed", SETTLE_S)


def test_each_node_proxies_to_a_replica_on_another_node(computers: Sequence[Computer]) -> None:
    first = computers[0]
    path = first.directory / "one.toml"
    path.write_text(
        SERVICE.replace('"hello"', '"lone"').replace("/hello", "/lone").replace("replicas = 3", "replicas = 1")
    )
    first.orca("deploy", str(path)).good()
    for one in computers:
        answers = {one.request("/lone") for _ in range(5)}
        assert answers == {"module\n"}, f"{one.name}: {answers}"
    computers[2].orca("rm", "-y", "lone").good()


def test_doctor_reports_open_links_and_a_remedy_for_a_closed_one(computers: Sequence[Computer]) -> None:
    first, second, third = computers
    reply = json.loads(third.orca("doctor", "--json").out)
    assert [one for one in reply["findings"] if one["severity"] == "error"] == []
    assert all(len(one["report"]["links"]) == 6 for one in reply["nodes"])
    closed = (
        ("udp", "7946", "n1 cannot reach n2 over gossip (UDP)"),
        ("tcp", "7946", "n1 cannot reach n2 over gossip (TCP)"),
        ("tcp", "6881", "n1 cannot connect to n2 over the mesh (TCP)"),
    )
    for protocol, port, _ in closed:  # what is connected goes on: only what begins is kept out
        begins = ("--syn",) if protocol == "tcp" else ()
        second.host.refuse("-s", first.host.address, "-p", protocol, "--dport", port, *begins)
    try:
        done = third.orca("doctor")
    finally:
        second.host.accept_all()
    assert done.code == 1
    for protocol, port, words in closed:
        assert words in done.out
        assert f"on n2: `iptables -I INPUT -p {protocol} --dport {port} -j ACCEPT`" in done.out
    assert done.out.count("one-way link") == len(closed), "the other way is open"


@pytest.fixture(scope="module")
def keys(computers: Sequence[Computer]) -> dict[str, str]:
    """What a shell needs for a node on another computer; of these n2 alone listens for one."""
    first = computers[0]
    path = first.directory / "ca.pem"
    path.write_text("".join(one["certificate"] for one in first.json("ca", "show")["authorities"]))
    token = first.json("token", "create", "--api", "me", "--role", "viewer")["token"]
    return {"ORCA_TOKEN": token, "ORCA_CA": str(path)}


def test_shell_connects_to_another_host_or_reports_what_is_missing(
    computers: Sequence[Computer], keys: dict[str, str]
) -> None:
    first = computers[0]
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


def test_metrics_are_scraped_from_another_host_with_a_token(
    computers: Sequence[Computer], keys: dict[str, str]
) -> None:
    scrape = ("curl", "-sk", f"https://{computers[1].host.address}:6880/metrics")
    assert "an API token is required" in computers[0].host.run(*scrape)
    assert 'node="n2"' in computers[0].host.run(*scrape, "-H", f"authorization: Bearer {keys['ORCA_TOKEN']}")


def kill_under_shells(one: Computer, keys: dict[str, str]) -> None:
    """Kill its node: a shell there that has the keys goes on with n2, and one without says what it lacks."""
    within = one.host.command()
    with (
        screen("shell", environ={**one.environ(), **keys}, rows=60, columns=500, within=within) as able,
        screen("shell", environ=one.environ(), columns=500, within=within) as unable,
    ):
        for shell in (able, unable):
            shell.wait_for("3 of 3 alive")
        one.kill()
        for shell in (able, unable):
            shell.type("status")
            shell.press("Enter")
        assert "switched to n2" in able.wait_for("seen by n2")
        assert "no other node is reachable: n1 listens only on loopback" in unable.wait_for("$ORCA_CA")


def test_commands_work_with_one_node_dead_and_mark_its_data_as_stale(
    computers: Sequence[Computer], keys: dict[str, str]
) -> None:
    first, second, third = computers
    kill_under_shells(third, keys)
    for one in (first, second):
        until(lambda one=one: state_of(one, "n3") == "failed", "the dead node is found", SETTLE_S)  # type: ignore[misc] # bound now
    for one in (first, second):
        (gone,) = [member for member in one.json("nodes")["members"] if member["name"] == "n3"]
        assert gone["state"] == "failed"
        assert gone["state_age_ms"] >= 0
        began = time.monotonic()
        one.orca("logs", "hello")
        one.orca("stats").good()
        one.orca("status").good()
        assert time.monotonic() - began < 60
        doctor = one.orca("doctor")
        assert "n3" in doctor.out
        assert "none, seen" in doctor.out
        one.orca("restart", "hello", "--detach").good()
        assert one.request("/hello") == "module\n"
    say_the_same((first, second))
    third.spawn("up")
    until(lambda: alive(third) == ["n1", "n2", "n3"], "it is back as who it was", SETTLE_S)
    until(lambda: ready(first, 3), "all copies are ready again", SETTLE_S)


def test_removed_node_is_locked_out_everywhere_within_seconds(computers: Sequence[Computer]) -> None:
    first, second, third = computers
    until(lambda: voters(first) == ["n1", "n2", "n3"], "three vote", SETTLE_S)
    second.orca("nodes", "rm", "n3", "--force").good()
    until(lambda: all(is_out(one, "n3") for one in (first, second)), "n3 is locked out", LOCKED_OUT_S)
    assert {state_of(one, "n3") for one in (first, second)} == {"removed"}, "whatever gossip still believes"
    refused = third.orca("restart", "hello", "--detach")
    assert refused.code != 0, refused
    third.kill()
    third.spawn("up")  # it does not know; nobody lets it in
    until(lambda: third.orca("status").code == 0, "it runs what it has, alone", SETTLE_S)
    assert third.orca("restart", "hello", "--detach").code != 0
    assert all(is_out(one, "n3") for one in (first, second))
    until(lambda: ready(first, 3), "the others run all copies", SETTLE_S)


def is_out(one: Computer, name: str) -> bool:
    """Whether `one` counts `name` neither among the living nor among the nodes and the voters."""
    nodes = [node["facts"]["name"] for node in one.ask("/v1/status")["nodes"]]
    living = [member["name"] for member in one.ask("/v1/nodes")["members"] if member["state"] != "removed"]
    group = [member["name"] for member in one.ask("/v1/quorum")["members"]]
    return name not in (*nodes, *living, *group)
