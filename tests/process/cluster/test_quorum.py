"""Five processes heal their group, and start it anew when it cannot heal: `orca quorum`, `orca quorum recover`."""

import re
import subprocess
import sys
import time

from tests.support.local_cluster import ELECTION_TIMEOUT_S, SETTLE_S, Cluster, Peer, running_cluster
from tests.support.paths import ROOT
from tests.support.waiting import until

REPLACE_AFTER_S = 3
CONFIG = f"[cluster]\nvoters = 3\nvoter_replace_after_s = {REPLACE_AFTER_S}\n"


def orca(node: Peer, *words: str) -> subprocess.CompletedProcess[str]:
    """`orca WORDS...` against `node`."""
    command = [sys.executable, "-m", "orca", *words, "--node", f"http://127.0.0.1:{node.api}"]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, cwd=ROOT)


def rows(shown: str) -> dict[str, list[str]]:
    """The table of `orca quorum`: by node its role, state and so on."""
    lines = [line.replace(" *", "").split() for line in shown.splitlines()[1:]]
    return {line[0]: line[1:] for line in lines if len(line) > 2 and line[0].startswith("n")}


def seated(cluster: Cluster, node: Peer) -> list[Peer]:
    """The nodes that vote, as `node` knows them."""
    names = cluster.voters(node)
    return [one for one in cluster.nodes if one.name in names]


def test_permanently_lost_voter_is_replaced_and_writes_stall_one_election_at_most() -> None:
    with running_cluster(5, config=CONFIG) as cluster:
        leader = cluster.wait_settled()
        cluster.write("kept", "before")
        leader.kill()
        killed_at = time.monotonic()
        cluster.write("kept", "after")
        took_s = time.monotonic() - killed_at
        new_leader = cluster.wait_settled()
        assert leader.name not in cluster.voters(new_leader), "its seat went to somebody who lives"
        shown = orca(new_leader, "quorum").stdout
        table = rows(shown)
        assert sorted(role for role, *_ in table.values()) == ["-", "-", "leader", "voter", "voter"], shown
        assert table[new_leader.name][:2] == ["leader", "alive"], shown
        assert table[leader.name][:2] == ["-", "failed"], shown
        assert "3 of 3 voters alive, 3 wanted" in shown
        assert f"last change: {leader.name} was removed from the Raft group: it has been dead for" in shown
        cluster.wait_words("kept", ["before", "after"])
        print(f"first write {took_s:.2f} s after the leader was killed")  # noqa: T201
        assert took_s < 20 * ELECTION_TIMEOUT_S, "an election, not a time-out of people's patience"


def test_permanently_lost_quorum_is_recovered_from_a_survivor() -> None:
    with running_cluster(5, config=CONFIG) as cluster:
        leader = cluster.wait_settled()
        cluster.write("kept", "before")
        cluster.wait_words("kept", ["before"])
        refused = orca(cluster.nodes[-1], "quorum", "recover", "--yes")
        assert refused.returncode != 0, "a group that decides is not started anew"
        assert "lead" in (refused.stdout + refused.stderr), "it says who leads"

        voters = seated(cluster, leader)
        survivors = [node for node in cluster.nodes if node not in voters]
        for node in voters:
            node.kill()
        until(
            lambda: (quorum := survivors[0].quorum()) is not None and not quorum["voters_alive"],
            "a survivor knows that all voters are gone",
            SETTLE_S,
        )

        shown = orca(survivors[0], "quorum").stdout
        assert "0 of 3 voters alive, 3 wanted" in shown
        assert "no quorum: workloads keep running, but no changes can be made" in shown
        epoch = re.search(r"epoch (\d+)", shown)
        until(
            lambda: "quorum-at-risk:cluster" in orca(survivors[0], "alerts").stdout, "that is an alert, too", SETTLE_S
        )

        def recovers() -> bool:
            done = orca(survivors[0], "quorum", "recover", "--yes")
            print(done.stdout, done.stderr)  # noqa: T201
            return done.returncode == 0

        until(recovers, "the survivor begins anew", SETTLE_S)
        assert epoch is not None
        assert f"epoch {int(epoch[1]) + 1}," in orca(survivors[0], "quorum").stdout
        cluster.write("kept", "anew")
        cluster.wait_words("kept", ["before", "anew"])

        cluster.restart_dead()
        cluster.wait_settled()
        cluster.wait_words("kept", ["before", "anew"])
        epochs = {quorum["epoch"] for node in cluster.nodes if (quorum := node.quorum()) is not None}
        assert len(epochs) == 1, "those who came back follow the new life of the group"
        cluster.write("kept", "together")
        cluster.wait_words("kept", ["before", "anew", "together"])


def test_nonvoter_of_two_nodes_can_recover_alone_and_the_other_follows_on_return() -> None:
    with running_cluster(2) as cluster:
        leader = cluster.wait_settled(1)
        (other,) = (node for node in cluster.nodes if node is not leader)
        cluster.write("kept", "before")
        cluster.wait_words("kept", ["before"])
        leader.kill()
        until(lambda: orca(other, "quorum", "recover", "--yes").returncode == 0, "the other begins anew", SETTLE_S)
        cluster.write("kept", "anew")
        leader.start()
        cluster.wait_words("kept", ["before", "anew"])
        assert cluster.wait_settled(1) is other, "each led a half of the cluster"
