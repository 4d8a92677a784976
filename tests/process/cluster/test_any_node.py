"""Every node gives the same responses, also about remote replicas and while one node is down."""

import json
import os
import signal
from typing import Any

import pytest

from tests.support.http_client import fetch
from tests.support.local_cluster import SETTLE_S, Cluster, Peer, running_cluster
from tests.support.paths import ROOT
from tests.support.waiting import until

HELLO = str(ROOT / "orca" / "examples" / "hello")


def spread_out(cluster: Cluster) -> dict[str, Peer]:
    """Deploy a service with one replica on each node. Return each replica's node."""
    first = cluster.nodes[0]
    first.cli("deploy", HELLO).good()
    first.cli("scale", "hello=3").good()
    replicas = first.wait_ready("default/hello", 3)
    placed = {one["id"]: cluster.by_id(one["node"]) for one in replicas}
    assert len({node.name for node in placed.values()}) == 3, "one replica on each node"
    return placed


def problems_by_replica(node: Peer) -> dict[str, str]:
    """Return each replica's problem according to `orca stats`."""
    return {one["allocation"]: one.get("problem", "") for one in node.cli("stats", "--json").good().json()["stats"]}


def lines(node: Peer, *options: str) -> list[Any]:
    return [json.loads(line) for line in node.cli("logs", "hello", "--json", *options).good().out.splitlines()]


def messages(node: Peer) -> list[str]:
    found: list[Any] = node.cli("events", "-n", "1000", "--json").good().json()["events"]
    return sorted(one["message"] for one in found)


def check_cordons_and_waiting_reason(cluster: Cluster) -> None:
    """Only the leader plans, but every node says why a service waits."""

    def reasons() -> set[str]:
        return {node.get("/v1/services/default/hello").json()["service"].get("blocked", "") for node in cluster.nodes}

    first = cluster.nodes[0]
    for node in cluster.nodes:
        first.cli("cordon", node.name).good()
    assert first.cli("nodes").good().out.count(", cordoned") == 3
    first.cli("scale", "hello=4", "--detach").good()
    until(lambda: ["cordoned" in one for one in reasons()] == [True], "all nodes give one reason", SETTLE_S)
    first.cli("scale", "hello=3", "--detach").good()
    until(lambda: reasons() == {""}, "no node gives a reason", SETTLE_S)
    first.cli("uncordon", first.name).good()
    members = first.cli("nodes", "--json").good().json()["members"]
    assert sorted(one["availability"] for one in members) == ["active", "cordoned", "cordoned"]


@pytest.mark.long
def test_every_node_reports_all_replicas_and_names_the_dead_node() -> None:
    with running_cluster(3) as cluster:
        cluster.wait_settled()
        placed = spread_out(cluster)
        for node in cluster.nodes:
            assert set(problems_by_replica(node)) == set(placed)
            assert not any(problems_by_replica(node).values())
        until(lambda: len({tuple(messages(node)) for node in cluster.nodes}) == 1, "all nodes list the same events")
        reported = [one for one in messages(cluster.nodes[0]) if one.startswith("hello was deployed by")]
        assert len(reported) == 1, "a replicated change is reported once"
        check_cordons_and_waiting_reason(cluster)

        leader = cluster.wait_leader()
        dead = next(node for node in cluster.nodes if node is not leader)
        (lost,) = [replica for replica, node in placed.items() if node is dead]
        os.kill(dead.pid, signal.SIGKILL)
        assert dead.process is not None
        dead.process.wait(10)
        for node in cluster.running:
            problems = problems_by_replica(node)
            assert f"{dead.name} ({dead.id}) is unreachable" in problems[lost]
            assert not any(problem for replica, problem in problems.items() if replica != lost)
            silent = [one for one in lines(node) if one["stream"] == "orca"]
            assert [one["allocation"] for one in silent] == [lost], "the only line, because hello logs nothing"
            assert "last seen" in silent[0]["text"]
            reply = node.cli("events", "-n", "5", "--json").good().json()
            assert [one["name"] for one in reply["silent"]] == [dead.name]

        def is_marked() -> bool:
            views = [one for node in cluster.running for one in node.copies("default/hello") if one["id"] == lost]
            return all(one["silent_ms"] > 0 for one in views if one["silent_ms"] is not None) and all(
                one["silent_ms"] is not None for one in views
            )

        until(is_marked, "the dead node's replica is marked as stale", SETTLE_S)


def bearer(token: str) -> dict[str, str]:
    return {"authorization": f"Bearer {token}"}


def test_token_from_one_node_is_valid_and_audited_on_all_nodes() -> None:
    with running_cluster(3) as cluster:
        cluster.wait_settled()
        first, second, third = cluster.nodes
        socket = f"unix:{first.data / 'api.sock'}"
        made = (
            first.cli(
                "token", "create", "--api", "ci", "--role", "deployer", "--project", "shop", "--json", "--node", socket
            )
            .good()
            .json()
        )
        token = made["token"]

        def is_known(node: Peer) -> bool:
            return node.get("/v1/services", headers=bearer(token)).status == 200

        for node in cluster.nodes:
            until(lambda node=node: is_known(node), f"{node.name} knows the token")  # type: ignore[misc]
        body = b'[[service]]\nname = "web"\nimage = "web:1"\nreplicas = 0\n'
        headers = {"content-type": "application/toml", **bearer(token)}
        assert fetch(third.api, "POST", "/v1/deploys?project=shop", body=body, headers=headers).status == 202
        assert fetch(second.api, "POST", "/v1/deploys?project=bank", body=body, headers=headers).status == 403
        wrong = bearer("orca-api-nope-" + "a" * 52)
        assert fetch(second.api, "DELETE", "/v1/services/shop/web", headers=wrong).status == 401

        def audit() -> dict[tuple[str, str, str], str]:
            records = first.cli("audit", "-n", "100", "--json").good().json()["records"]
            return {(one["actor"], one["action"], one["result"]): one["origin"] for one in records}

        wanted = {
            ("token:ci", "put_services", "ok"),
            ("token:ci", "put_services", "forbidden"),
            ("", "remove_service", "unauthorized"),
        }
        until(lambda: wanted <= set(audit()), "the audit log has the accepted and the denied requests")
        assert audit()["token:ci", "put_services", "ok"].startswith("tcp:127.0.0.1:")
        assert audit()[f"unix:{os.getuid()}", "create_api_token", "ok"] == "local"
        first.cli("token", "revoke", "ci").good()
        for node in cluster.nodes:
            until(
                lambda node=node: node.get("/v1/services", headers=bearer(token)).status == 401,  # type: ignore[misc]
                f"{node.name} rejects the revoked token",
            )
