"""Peer discovery: over IPv6, through a DNS seed, and after all nodes were killed."""

import base64
import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.process.cluster.agents import real_agents
from tests.support.local_cluster import SETTLE_S, Cluster, Peer, running_cluster
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.long

KEY = base64.b64encode(bytes(range(32))).decode()


def members_of(node: Peer) -> dict[str, Any]:
    """Return the members in `GET /v1/nodes`, by name."""
    return {one["name"]: one for one in node.get("/v1/nodes").json()["members"]}


def wait_alive(nodes: list[Peer], *names: str) -> None:
    """Wait until each of `nodes` sees exactly these members, all alive."""
    expected = dict.fromkeys(names, "alive")
    for node in nodes:

        def look(node: Peer = node) -> bool:
            return {name: one["state"] for name, one in members_of(node).items()} == expected

        until(look, f"{node.name} sees {names}", SETTLE_S)


@contextlib.contextmanager
def peers(*peers: Peer) -> Iterator[None]:
    """Kill the nodes at the end."""
    try:
        yield
    finally:
        for node in peers:
            if node.is_running:
                node.kill()


def peer(directory: Path, name: str, **settings: Any) -> Peer:
    (directory / name).mkdir()
    return Peer(directory / name, name=name, **settings)


def test_nodes_rejoin_without_seeds_or_refutations_after_all_were_killed() -> None:
    with running_cluster(3) as cluster:
        wait_alive(cluster.nodes, "n1", "n2", "n3")
        cluster.wait_settled()
        before = {node.name: counts(node)["incarnation"] for node in cluster.nodes}
        kill_all_when_known(cluster)
        cluster.restart_dead()
        wait_alive(cluster.nodes, "n1", "n2", "n3")
        for node in cluster.nodes:
            now = counts(node)
            assert now["incarnation"] > before[node.name], "a restart raises the incarnation"
            assert now.get("refutes", 0) == 0, f"{node.name} had to refute a report about its previous incarnation"
        cluster.wait_settled()


def counts(node: Peer) -> dict[str, int]:
    found: dict[str, int] = node.get("/v1/gossip").json()["counts"]
    return found


def kill_all_when_known(cluster: Cluster) -> None:
    until(lambda: all(len(members_of(node)) == len(cluster.nodes) for node in cluster.nodes), "all are known")
    cluster.write("kept", "known")  # gives the nodes time to save their peers
    until(lambda: all(node.values("kept") == ["known"] for node in cluster.nodes), "all nodes have the write", SETTLE_S)
    cluster.kill_all()


def test_node_finds_moved_peers_through_a_dns_seed() -> None:
    with running_cluster(2) as cluster:
        one, two = cluster.nodes
        wait_alive(cluster.nodes, "n1", "n2")
        kill_all_when_known(cluster)
        for node in cluster.nodes:
            node.gossip, node.mesh = free_port(), free_port()
        two.options = (*two.options, "--seed", "no-such-name.invalid", "--seed", f"localhost:{one.gossip}")
        two.spawn()  # before any seed is up
        until(lambda: "no seed responded" in two.log, "it logs that it waits for a seed", SETTLE_S)
        assert "cannot resolve 'no-such-name.invalid'" in two.log
        one.start()
        two.wait_up()
        wait_alive([one, two], "n1", "n2")
        cluster.write("kept", "again")
        cluster.wait_values("kept", ["known", "again"])


def test_cluster_forms_over_ipv6() -> None:
    with running_cluster(2, hosts=("[::1]", "[::1]")) as cluster:
        one, two = cluster.nodes
        wait_alive([one, two], "n1", "n2")
        assert members_of(one)["n2"]["address"] == f"[::1]:{two.gossip}"
        until(lambda: len((one.quorum() or {"members": ()})["members"]) == 2, "the mesh works too", SETTLE_S)


@pytest.mark.serf
def test_serf_agent_joins_over_ipv6(tmp_path: Path) -> None:
    one = peer(
        tmp_path, "n1", host="[::1]", gossip=free_port("::1"), config=f'[gossip]\nkey = "{KEY}"\nprofile = "local"\n'
    )
    with peers(one):
        one.start()
        with real_agents(1, encrypt=KEY, join=[one.gossip_address], host="::1") as (agent,):
            wait_alive([one], "n1", "real1")
            assert members_of(one)["real1"]["address"] == agent.address
            agent.wait_state(one.id, "alive")


def test_peers_see_the_advertised_address() -> None:
    with tempfile.TemporaryDirectory(prefix="orca-cluster-") as made:
        cluster = Cluster(Path(made), 2)
        one, two = cluster.nodes
        two.host, two.config = "0.0.0.0", '[gossip]\nadvertise = "127.0.0.2"\n'
        with peers(one, two):
            cluster.start()
            wait_alive([one, two], "n1", "n2")
            assert members_of(one)["n2"]["address"] == f"127.0.0.2:{two.gossip}"
            until(lambda: members_of(one)["n2"]["rtt_ms"] is not None, "it is probed there", SETTLE_S)


def test_node_that_peers_cannot_dial_accepts_no_replicas_from_its_start() -> None:
    with tempfile.TemporaryDirectory(prefix="orca-cluster-") as made:
        cluster = Cluster(Path(made), 2)
        one, two = cluster.nodes
        two.config = '[gossip]\nadvertise = "127.0.0.2"\n'  # it listens on 127.0.0.1 only
        with peers(one, two):
            cluster.start()
            facts = two.get("/v1/node").json()["facts"]
            assert not facts["accepts_work"]
            assert f"127.0.0.2:{two.mesh} (Connection refused)" in facts["refusal"]
            assert "gossip.advertise" in facts["refusal"]
            assert one.get("/v1/node").json()["facts"]["accepts_work"]
