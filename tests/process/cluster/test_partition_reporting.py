"""Both sides of a partition report how old their knowledge of the other side is."""

import time
from typing import Any

import pytest

from tests.process.cluster.firewall import firewall
from tests.support.local_cluster import SETTLE_S, Peer, running_cluster
from tests.support.waiting import until

pytestmark = pytest.mark.long

CONFIG = "[cluster]\nvoters = 3\nvoter_replace_after_s = 60\n"


def test_both_sides_of_a_partition_report_staleness_and_reconverge() -> None:
    """Split six nodes in half."""
    with firewall(6) as wall, running_cluster(6, config=CONFIG, hosts=wall.hosts) as cluster:
        here, there = cluster.nodes[:3], cluster.nodes[3:]
        wait_seen(cluster.nodes, alive=cluster.nodes)
        heard = {node.name: seen_by(node) for node in (here[0], there[0])}
        assert all(one["heard_age_ms"] is not None for view in heard.values() for one in others_in(view))

        cut_at = time.monotonic()
        wall.split(wall.hosts[:3])
        wait_seen(here, alive=here)
        wait_seen(there, alive=there)
        for half, lost in ((here, there), (there, here)):
            check_ages(half[0], half, lost, time.monotonic() - cut_at)

        healed_at = time.monotonic()
        wall.heal()
        wait_seen(cluster.nodes, alive=cluster.nodes, timeout_s=60.0)
        for node in cluster.nodes:
            back = [one for one in others_in(seen_by(node)) if one["name"] in names(there if node in here else here)]
            since_healed_ms = (time.monotonic() - healed_at) * 1000 + 1000
            assert all(one["state_age_ms"] <= since_healed_ms for one in back), "alive only since the partition healed"
        cluster.wait_settled()


def check_ages(node: Peer, half: list[Peer], lost: list[Peer], since_cut_s: float) -> None:
    """A lost node was last heard before or shortly after the cut, and is marked as failed only after that."""
    response_time_s = 5.0
    for one in others_in(seen_by(node)):
        if one["name"] in names(lost):
            assert one["state"] == "failed"
            assert one["state_age_ms"] < one["heard_age_ms"], one
            assert one["state_age_ms"] <= (since_cut_s + response_time_s) * 1000, one
        else:
            assert one["name"] in names(half)
            assert one["heard_age_ms"] < SETTLE_S * 1000
    table = node.cli("nodes").good().out
    assert f"3 of 6 alive, as seen by {node.name} (*)" in table
    assert sum(" ago " in line and " failed " in line for line in table.splitlines()) == 3, table


def seen_by(node: Peer) -> dict[str, dict[str, Any]]:
    """Return the members in `orca nodes --json` on `node`, by name."""
    return {one["name"]: one for one in node.cli("nodes", "--json").good().json()["members"]}


def others_in(view: dict[str, dict[str, Any]]) -> list[dict[str, Any]]:
    return [one for one in view.values() if not one["is_observer"]]


def names(nodes: list[Peer]) -> set[str]:
    return {node.name for node in nodes}


def wait_seen(nodes: list[Peer], *, alive: list[Peer], timeout_s: float = SETTLE_S) -> None:
    """Wait until each of `nodes` has heard from every member, and sees `alive` as alive and the rest as failed."""

    def look(node: Peer) -> bool:
        members = node.get("/v1/nodes").json()["members"]
        is_heard = all(one["is_observer"] or one["heard_age_ms"] is not None for one in members)
        expected = {one["name"]: "alive" if one["name"] in names(alive) else "failed" for one in members}
        return is_heard and len(members) >= len(alive) and {one["name"]: one["state"] for one in members} == expected

    for node in nodes:
        until(lambda node=node: look(node), f"{node.name} sees {sorted(names(alive))}", timeout_s)  # type: ignore[misc]
