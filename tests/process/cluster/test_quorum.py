"""Replacement of lost voters, and recovery from a lost quorum: `orca quorum` and `orca quorum recover`."""

import re

import pytest

from tests.process.cluster.availability import assert_writable
from tests.support.local_cluster import SETTLE_S, Cluster, Peer, running_cluster
from tests.support.waiting import until

pytestmark = pytest.mark.long

REPLACE_AFTER_S = 3
CONFIG = f"[cluster]\nvoters = 3\nvoter_replace_after_s = {REPLACE_AFTER_S}\n"


def rows(shown: str) -> dict[str, list[str]]:
    """Return the rows of `orca quorum` by node name."""
    lines = [line.replace(" *", "").split() for line in shown.splitlines()[1:]]
    return {line[0]: line[1:] for line in lines if len(line) > 2 and line[0].startswith("n")}


def voting_nodes(cluster: Cluster, node: Peer) -> list[Peer]:
    """Return the voters according to `node`."""
    names = cluster.voters(node)
    return [one for one in cluster.nodes if one.name in names]


def test_permanently_lost_voter_is_replaced_and_writes_resume_after_an_election() -> None:
    with running_cluster(5, config=CONFIG) as cluster:
        leader = cluster.wait_settled()
        cluster.write("kept", "before")
        term = leader.quorum()["term"]
        leader.kill()
        assert_writable(cluster.running, term)
        cluster.write("kept", "after")
        new_leader = cluster.wait_settled()
        assert leader.name not in cluster.voters(new_leader), "a live node has replaced it"
        shown = new_leader.cli("quorum").out
        table = rows(shown)
        assert sorted(role for role, *_ in table.values()) == ["-", "-", "leader", "voter", "voter"], shown
        assert table[new_leader.name][:2] == ["leader", "alive"], shown
        assert table[leader.name][:2] == ["-", "failed"], shown
        assert "3 of 3 voters alive, 3 wanted" in shown
        assert f"last change: {leader.name} was removed from the Raft group: it has been dead for" in shown
        cluster.wait_values("kept", ["before", "after"])


@pytest.mark.medium
def test_permanently_lost_quorum_is_recovered_from_a_survivor() -> None:
    with running_cluster(5, config=CONFIG) as cluster:
        leader = cluster.wait_settled()
        cluster.write("kept", "before")
        cluster.wait_values("kept", ["before"])
        rejected = cluster.nodes[-1].cli("quorum", "recover", "--yes")
        assert rejected.code != 0, "a working quorum cannot be forced"
        assert "lead" in (rejected.out + rejected.err), "the error names the leader"

        voters = voting_nodes(cluster, leader)
        survivors = [node for node in cluster.nodes if node not in voters]
        for node in voters:
            node.kill()
        until(
            lambda: (quorum := survivors[0].quorum()) is not None and not quorum["voters_alive"],
            "a survivor knows that all voters are gone",
            SETTLE_S,
        )

        shown = survivors[0].cli("quorum").out
        assert "0 of 3 voters alive, 3 wanted" in shown
        assert "no quorum: workloads keep running, but no changes can be made" in shown
        assert "no quorum: this node cannot reach 3 of the 3 voters" in survivors[0].cli("cordon", leader.name).err
        epoch = re.search(r"epoch (\d+)", shown)
        until(lambda: "quorum-at-risk:cluster" in survivors[0].cli("alerts").out, "the alert fires", SETTLE_S)

        def recovers() -> bool:
            done = survivors[0].cli("quorum", "recover", "--yes")
            print(done.out, done.err)  # noqa: T201
            return done.code == 0

        until(recovers, "the survivor forces a new quorum", SETTLE_S)
        assert epoch is not None
        assert f"epoch {int(epoch[1]) + 1}," in survivors[0].cli("quorum").out
        cluster.write("kept", "recovered")
        cluster.wait_values("kept", ["before", "recovered"])

        cluster.restart_dead()
        cluster.wait_settled()
        cluster.wait_values("kept", ["before", "recovered"])
        epochs = {quorum["epoch"] for node in cluster.nodes if (quorum := node.quorum()) is not None}
        assert len(epochs) == 1, "the returning nodes adopt the new epoch"
        cluster.write("kept", "together")
        cluster.wait_values("kept", ["before", "recovered", "together"])
        assert "changes-discarded" not in survivors[0].cli("alerts").out


def test_nonvoter_of_two_nodes_can_recover_alone_and_the_other_follows_on_return() -> None:
    with running_cluster(2) as cluster:
        leader = cluster.wait_settled(1)
        (other,) = (node for node in cluster.nodes if node is not leader)
        cluster.write("kept", "before")
        cluster.wait_values("kept", ["before"])
        other.kill()
        cluster.write("kept", "discarded")
        leader.kill()
        other.start()
        until(lambda: other.cli("quorum", "recover", "--yes").code == 0, "the non-voter forces a new quorum", SETTLE_S)
        cluster.write("kept", "recovered")
        leader.start()
        cluster.wait_values("kept", ["before", "recovered"])
        assert cluster.wait_settled(1) is other, "the recovered node remains the leader"
        until(lambda: "changes-discarded" in other.cli("alerts").out, "the discarded write raises an alert", SETTLE_S)
