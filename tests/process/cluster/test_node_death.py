"""Replicas move when a node dies or is drained, without duplicates, and operator actions fail no request."""

import os
import shutil
import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from tests.support.load import constant_load, wrk_load
from tests.support.local_cluster import SETTLE_S, Cluster, Peer, allow_more_time, running_cluster
from tests.support.service_files import HELLO_WAT
from tests.support.waiting import until

RESCHEDULE_S = 30.0
"""Three times the documented limit, to allow for a busy host. An idle one takes five seconds."""
TRAFFIC_S = float(os.environ.get("ORCA_TRAFFIC_S", "5"))
"""How long operator actions are repeated under load. One round always runs, and takes longer than the default."""
SERVICE = """[[service]]
name = "hello"
runtime = "wasm"
module = "hello.wat"
port = 80
path = "/hello"
replicas = 3
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with running_cluster(3) as made:
        made.wait_settled()
        first = made.nodes[0]
        (first.directory / "hello.wat").write_text(HELLO_WAT)
        path = first.directory / "service.toml"
        path.write_text(SERVICE)
        first.cli("deploy", str(path)).good()
        yield made


def ready_on(node: Peer) -> list[str]:
    """Return the node of each ready replica according to `node`, omitting unreachable nodes."""
    reply = node.get("/v1/allocations", timeout_s=5).json()
    return sorted(
        replica["node"]
        for replica in reply["allocations"]
        if replica["desired"] == "running" and replica["is_ready"] and replica.get("silent_ms") is None
    )


def node_details(node: Peer, name: str) -> Any:
    return node.get(f"/v1/nodes/{name}", timeout_s=5).json()


def test_replicas_of_a_dead_node_are_rescheduled_and_not_duplicated_on_return(cluster: Cluster) -> None:
    until(lambda: len(set(ready_on(cluster.nodes[0]))) == 3, "one replica on each node", SETTLE_S)
    leader = cluster.wait_leader()
    victim = next(node for node in cluster.nodes if node is not leader)
    lost = victim.id
    os.kill(victim.pid, signal.SIGKILL)
    died_at = time.monotonic()
    assert victim.process is not None
    victim.process.wait(10)
    until(
        lambda: len([one for one in ready_on(leader) if one != lost]) == 3,
        "three replicas on the other nodes",
        RESCHEDULE_S,
    )
    print(f"three replicas serve on the other nodes {time.monotonic() - died_at:.1f} s after the death")  # noqa: T201
    cluster.restart_dead()
    until(lambda: victim.id in {member["id"] for member in members(leader)}, "the node has rejoined", SETTLE_S)
    until(lambda: len(ready_on(leader)) == 3 and all_known(cluster), "three replicas in total", SETTLE_S)


def members(node: Peer) -> Any:
    return [one for one in node.get("/v1/nodes", timeout_s=5).json()["members"] if one["state"] == "alive"]


def all_known(cluster: Cluster) -> bool:
    """Return whether every node sees exactly three ready replicas."""
    return all(len(ready_on(node)) == 3 for node in cluster.nodes)


def test_drain_is_start_first_and_any_node_reports_its_progress(cluster: Cluster) -> None:
    first, second, third = cluster.nodes
    done = first.cli("drain", third.name, "--reason", "new disk", "--timeout", "60s").good()
    assert "no replicas left" in done.out
    assert node_details(second, third.name)["reason"] == "new disk"
    assert third.id not in ready_on(second)
    assert len(ready_on(second)) == 3
    why = second.cli("why", "hello").good()
    assert "no: is drained (new disk)" in why.out
    assert "is correctly placed" in why.out
    second.cli("undrain", third.name).good()
    second.cli("label", third.name, "disk=ssd").good()
    assert first.cli("label", third.name).good().out.splitlines() == ["disk=ssd", "zone=z2"]


def deploy(node: Peer, say: str, more: str = "") -> None:
    """Deploy a revision that responds with `say`, which must have six letters."""
    (node.directory / "hello.wat").write_text(HELLO_WAT.replace("nmodule", f"n{say}"))
    path = node.directory / "service.toml"
    path.write_text(SERVICE + more)
    node.cli("deploy", str(path)).good()


def began_at(node: Peer) -> int:
    """Return the daemon's start time, or 0 while it does not respond."""
    try:
        return int(node.get("/v1/node", timeout_s=5).json()["started_at_ms"])
    except OSError:
        return 0


def do_all(cluster: Cluster) -> None:
    """Run a rolling update, a drain, a canary with promotion, a reload of one node and a restart of another."""
    first, _, third = cluster.nodes
    deploy(first, "second")
    first.cli("drain", third.name, "--timeout", "60s").good()
    first.cli("undrain", third.name).good()
    deploy(first, "module", '[service.deploy]\nstrategy = "canary"\ncanary_percent = 20\n')
    first.cli("promote", "hello").good()
    before = began_at(first)
    os.kill(first.pid, signal.SIGUSR2)
    until(lambda: began_at(first) > before, "the same process runs a new daemon", SETTLE_S)
    assert third.stop() == 0
    third.start()
    until(lambda: len(ready_on(first)) == 3, "three replicas in total", SETTLE_S)


@pytest.mark.skipif(shutil.which("wrk") is None, reason="wrk is missing (apt install wrk)")
@pytest.mark.long
def test_operator_actions_fail_no_request(cluster: Cluster) -> None:
    first, second, _ = cluster.nodes
    assert first.stop() == 0
    first.config = "[proxy]\nworkers = 2\n"  # one node under load has workers, and the other does not
    first.start()
    until(lambda: len(ready_on(second)) == 3 and len(ready_on(first)) == 3, "three replicas in total", SETTLE_S)
    urls = [f"http://127.0.0.1:{node.ingress}/hello" for node in (first, second)]
    ends_at = time.monotonic() + TRAFFIC_S
    delay_ms = 20 if TRAFFIC_S < 60 else 0  # a short run shares the CPUs with other tests
    with ExitStack() as stack:
        output = [stack.enter_context(wrk_load(url, delay_ms=delay_ms)) for url in urls]
        output.append(stack.enter_context(wrk_load(urls[0], "-H", "Connection: close", delay_ms=delay_ms)))
        load = stack.enter_context(constant_load((), urls, every_s=0.1))
        do_all(cluster)
        while time.monotonic() < ends_at:
            allow_more_time()
            do_all(cluster)
    print(output, len(load.asked))  # noqa: T201
    assert not load.failures()
    assert [len(lines) for lines in output] == [1, 1, 1], f"wrk reports errors: {output}"
    assert load.asked
