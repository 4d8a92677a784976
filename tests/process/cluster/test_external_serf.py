"""Nodes that delegate membership to a local Serf agent: `gossip.backend = "serf"`."""

import base64
import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.process.cluster.agents import RealAgent, real_agents, serf
from tests.support.local_cluster import CHANGED, SETTLE_S, Cluster, Peer
from tests.support.serf_agent import AUTH_KEY
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import until

KEY = base64.b64encode(bytes(range(32))).decode()
pytestmark = [pytest.mark.long, pytest.mark.serf]


UNENCRYPTED = 'host = "127.0.0.1"\nencrypt = false\n'
"""Settings for all nodes of a cluster whose agents have no key."""


def delegating(agent: RealAgent, key: str = AUTH_KEY, more: str = "") -> str:
    """Return the settings of a node that uses `agent`."""
    return f'[gossip]\nbackend = "serf"\n{more}[gossip.agent]\nport = {agent.rpc_port}\nkey = "{key}"\n'


@contextlib.contextmanager
def delegated_cluster(agents: list[RealAgent], own: int = 0) -> Iterator[Cluster]:
    """Run one node for each agent. The last `own` nodes use built-in gossip instead."""
    with tempfile.TemporaryDirectory(prefix="orca-cluster-", ignore_cleanup_errors=True) as made:
        cluster = Cluster(Path(made), len(agents))
        encryption = UNENCRYPTED if own else ""
        for number, (node, agent) in enumerate(zip(cluster.nodes, agents, strict=True)):
            if number < len(agents) - own:
                node.config = delegating(agent, more=encryption)
            else:
                node.config = f'[gossip]\nprofile = "local"\nseeds = ["{agents[0].address}"]\n{encryption}'
        try:
            cluster.start()
            yield cluster
        finally:
            cluster.kill_all()


def states_of(node: Peer) -> dict[str, str]:
    """Return the state of each node as `node` sees it."""
    return {one["name"]: one["state"] for one in members_of(node).values()}


def members_of(node: Peer) -> dict[str, dict[str, Any]]:
    """Return the Orca nodes in `GET /v1/nodes`, by name."""
    return {one["name"]: one for one in node.get("/v1/nodes").json()["members"] if one["id"] is not None}


def wait_states(nodes: list[Peer], expected: dict[str, str]) -> None:
    for node in nodes:
        until(lambda node=node: states_of(node) == expected, f"{node.name} sees {expected}", SETTLE_S)  # type: ignore[misc]


def wait_event(node: Peer, kind: str, expected_text: str) -> None:
    def look() -> bool:
        return any(one["kind"] == kind and expected_text in one["message"] for one in node.events())

    until(look, f"{node.name} reports {kind}: {expected_text}", SETTLE_S)


def deploy_hello(node: Peer, replicas: int) -> None:
    node.file("hello.wat", HELLO_WAT)
    service = node.file("service.toml", module(replicas=replicas))
    node.cli("deploy", service, timeout_s=90).good()


def serves(node: Peer) -> bool:
    """Return whether the service responds through the node's proxy."""
    with contextlib.suppress(OSError):
        return node.through_proxy("/hello", timeout_s=3).text == "module\n"
    return False


def test_serf_backed_cluster_serves_and_survives_node_and_agent_failures() -> None:
    with real_agents(3) as agents, delegated_cluster(agents) as cluster:
        one, two, three = cluster.nodes
        wait_states(cluster.nodes, {"n1": "alive", "n2": "alive", "n3": "alive"})
        cluster.wait_settled()
        check_members(one, agents)
        check_events(one, two, agents)

        deploy_hello(two, 3)
        for node in cluster.nodes:
            ready = node.wait_ready("default/hello", 3, SETTLE_S)
            assert {replica["node"] for replica in ready} == {peer.id for peer in cluster.nodes}
            until(lambda node=node: serves(node), f"{node.name} serves", SETTLE_S)  # type: ignore[misc]

        three.kill()  # its agent keeps running
        wait_states([one, two], {"n1": "alive", "n2": "alive", "n3": "failed"})
        wait_event(one, "member.failed", "although its Serf agent")
        until(lambda: serves(one), "the others serve", SETTLE_S)
        three.start()
        wait_states(cluster.nodes, {"n1": "alive", "n2": "alive", "n3": "alive"})
        wait_event(one, "member.joined", "n3")
        one.wait_ready("default/hello", 3, SETTLE_S)

        check_agent_comes_back(cluster, agents[1])
        one.wait_ready("default/hello", 3, SETTLE_S)


def check_members(one: Peer, agents: list[RealAgent]) -> None:
    """`orca nodes` and `orca gossip` have their columns; `serf members` has the tags."""
    until(lambda: members_of(one)["n2"]["rtt_ms"] is not None, "a round trip is estimated", SETTLE_S)
    seen = members_of(one)["n2"]
    assert seen["zone"] == "z1"
    assert seen["heard_age_ms"] is not None
    assert f"id={members_of(one)['n3']['id']}" in agents[0].line_of("real3")
    output = one.cli("gossip").good().out
    assert f"delegated to the Serf agent at {agents[0].rpc}" in output
    assert one.get("/v1/gossip").json()["problem"] == ""


def check_events(one: Peer, two: Peer, agents: list[RealAgent]) -> None:
    one.cli("gossip", "send", "hello", "there").good()
    wait_event(two, "cluster.event", "event hello: there")
    assert serf(agents[2].rpc, "event", "from-serf").returncode == 0
    wait_event(one, "cluster.event", "event from-serf")
    rejected = one.cli("gossip", "keys", "rotate")
    assert rejected.code != 0
    assert "not encrypted" in rejected.err + rejected.out


def check_agent_comes_back(cluster: Cluster, agent: RealAgent) -> None:
    """A node whose agent dies is marked as failed and reports why. The restarted agent gets its tags again."""
    one, two, three = cluster.nodes
    agent.kill()
    wait_states([one, three], {"n1": "alive", "n2": "failed", "n3": "alive"})
    wait_event(two, "agent.lost", f"the Serf agent at {agent.rpc} is unreachable")
    assert "is unreachable" in two.get("/v1/gossip").json()["problem"]
    rejected = two.cli("gossip", "send", "hello")
    assert rejected.code == 5, rejected
    assert agent.rpc in rejected.err
    assert serves(two), "running replicas still get traffic"
    agent.start()
    wait_states(cluster.nodes, {"n1": "alive", "n2": "alive", "n3": "alive"})
    wait_event(two, "agent.found", agent.rpc)
    assert f"id={two.id}" in agent.line_of("real2")


def test_builtin_gossip_and_serf_backed_nodes_form_one_cluster() -> None:
    """This allows moving a cluster from one backend to the other, node by node."""
    with real_agents(3) as agents, delegated_cluster(agents, own=1) as cluster:
        wait_states(cluster.nodes, {"n1": "alive", "n2": "alive", "n3": "alive"})
        cluster.wait_settled()
        deploy_hello(cluster.nodes[2], 3)
        for node in cluster.nodes:
            node.wait_ready("default/hello", 3, SETTLE_S)
        assert "message of unknown type" not in agents[0].log, "no Orca message was sent to an agent"
        one, two, three = cluster.nodes
        two.kill()
        wait_states([one, three], {"n1": "alive", "n2": "failed", "n3": "alive"})
        two.start()
        wait_states([one, two, three], {"n1": "alive", "n2": "alive", "n3": "alive"})

        three.kill()
        three.config = delegating(agents[2], more=UNENCRYPTED)
        three.start()
        until(lambda: f"id={three.id}" in agents[0].line_of("real3"), "the node now uses its agent", SETTLE_S)
        agents[0].wait_state(three.id, "failed")  # its former built-in member
        cluster.wait_settled()
        for node in cluster.nodes:
            node.wait_ready("default/hello", 3, SETTLE_S)


def test_keys_of_all_agents_are_rotated_through_the_agent() -> None:
    with real_agents(2, encrypt=KEY) as agents, delegated_cluster(agents[:1]) as cluster:
        (node,) = cluster.nodes
        until(lambda: len(node.get("/v1/nodes").json()["members"]) == 2, "both agents are seen", SETTLE_S)
        until(lambda: node.get("/v1/gossip").json()["is_encrypted"], "the agent reports that it encrypts", SETTLE_S)

        def rotate() -> bool:
            """With so few members, one Serf query in 27 misses one of them; an operator then repeats the command."""
            done = node.cli("gossip", "keys", "rotate")
            return done.code == 0 and "done: only the new key remains" in done.out

        until(rotate, "the key is rotated", SETTLE_S)
        for agent in agents:
            assert KEY not in serf(agent.rpc, "keys", "-list").stdout
        shown = node.cli("gossip", "keys", "show").good().out.strip()
        assert shown in serf(agents[1].rpc, "keys", "-list").stdout
        check_newcomer(cluster, agents)


def check_newcomer(cluster: Cluster, agents: list[RealAgent]) -> None:
    """A node with built-in gossip gets the new key when it joins, and another that was created while it was down."""
    (node,) = cluster.nodes
    late = Peer(
        node.directory / "late", name="late", config=f'[gossip]\nprofile = "local"\nseeds = ["{agents[1].address}"]\n'
    )
    late.directory.mkdir()
    late.peers, late.token = (node.address,), node.make_token()
    cluster.nodes.append(late)
    late.start()
    wait_states(cluster.nodes, {"n1": "alive", "late": "alive"})
    late.kill()
    wait_states([node], {"n1": "alive", "late": "failed"})
    assert f"locked out: {late.id}" in node.cli("gossip", "keys", "rotate").err, "rotation must not lock a node out"

    def rotate() -> bool:
        return node.cli("gossip", "keys", "rotate", "--allow-absent").code == 0

    until(rotate, "the key is rotated", SETTLE_S)
    late.start()
    wait_states(cluster.nodes, {"n1": "alive", "late": "alive"})


def test_node_starts_without_its_agent_and_connects_when_it_appears(tmp_path: Path) -> None:
    agent = RealAgent(tmp_path, name="late")
    node = Peer(tmp_path, config=delegating(agent))
    try:
        node.start()
        wait_event(node, "agent.lost", f"the Serf agent at {agent.rpc} is unreachable")
        assert node.write("kept", "alone").status in CHANGED, "it forms a single-node cluster"
        agent.start()
        wait_event(node, "agent.found", agent.rpc)
        until(lambda: f"id={node.id}" in agent.line_of("late"), "the agent has its tags", SETTLE_S)
        assert node.get("/v1/gossip").json()["problem"] == ""
    finally:
        node.kill()
        if agent.process is not None:
            agent.kill()


def test_agent_auth_failure_is_reported_and_stops_no_workload() -> None:
    with real_agents(1) as (agent,), tempfile.TemporaryDirectory(prefix="orca-node-") as made:
        node = Peer(Path(made), config=delegating(agent, "wrong"))
        try:
            node.start()
            wait_event(node, "agent.lost", "rejects gossip.agent.key")
            assert "rejects gossip.agent.key" in node.get("/v1/gossip").json()["problem"]
        finally:
            node.kill()
