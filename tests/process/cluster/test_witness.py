"""A witness among real daemons. `tests/system/witness` has the trials with data."""

import shutil

import pytest

from tests.process.cluster.test_worker import SAY_ENVIRONMENT
from tests.support.local_cluster import SETTLE_S, Peer, running_cluster
from tests.support.waiting import until

pytestmark = pytest.mark.long

EVERYWHERE = '[[service]]\nname = "agent"\nruntime = "wasm"\nmodule = "agent.wat"\nport = 80\nmode = "global"\n'


def test_witness_votes_but_runs_nothing_and_changes_its_role_without_abandoning_a_replica(tmp_path):
    def own_view():
        return witness.get("/v1/node").json()

    def restart_with(*options):
        witness.kill()
        witness.options = options
        witness.start()

    with running_cluster(2) as cluster:
        first = cluster.nodes[0]
        witness = Peer(tmp_path, name="tiny", options=("--witness",))
        witness.peers = (first.address,)
        witness.token = first.make_token()
        cluster.nodes.append(witness)
        witness.start()
        cluster.wait_settled()
        witness.file("agent.wat", SAY_ENVIRONMENT)
        witness.cli("deploy", witness.file("agent.toml", EVERYWHERE)).good()
        assert own_view()["allocations"] == 0
        assert "alive, witness" in first.cli("nodes").good().out

        restart_with()
        assert own_view()["facts"]["is_witness"]

        restart_with("--no-witness")
        until(lambda: own_view()["allocations"] == 1, "the full node has a replica", SETTLE_S)

        restart_with("--witness")
        until(lambda: "orca drain tiny" in own_view()["facts"]["witness_problem"], "it names the drain", SETTLE_S)
        assert own_view()["facts"]["accepts_work"]
        first.cli("drain", "tiny").good()
        until(lambda: own_view()["facts"]["is_witness"], "it is a witness again", SETTLE_S)

        cluster.wait_leader(other_than=witness).kill()
        until(lambda: cluster.leader() not in (None, witness), "the other server leads", SETTLE_S)


def test_cluster_comes_to_one_history_after_a_restored_witness_has_elected_the_stale_server(tmp_path):
    with running_cluster(2) as cluster:
        stale, survivor = cluster.nodes
        witness = Peer(tmp_path, name="tiny", options=("--witness",))
        witness.peers = (stale.address,)
        witness.token = stale.make_token()
        cluster.nodes.append(witness)
        witness.start()
        cluster.wait_settled()
        cluster.write("site", "common")
        cluster.wait_values("site", ["common"])
        assert witness.stop() == 0
        shutil.copytree(witness.data, tmp_path / "image", ignore=shutil.ignore_patterns("*.sock"))
        witness.start()
        cluster.wait_settled()

        stale.kill()
        cluster.write("site", "lost", through=survivor)
        assert survivor.stop() == 0
        witness.kill()
        shutil.rmtree(witness.data)
        shutil.copytree(tmp_path / "image", witness.data)
        witness.spawn()
        stale.start()
        witness.wait_up()
        cluster.write("site", "kept", through=stale)

        survivor.start()
        cluster.wait_values("site", ["common", "kept"])
        cluster.wait_settled()
        (archive,) = (survivor.data / "set-aside").glob("log-*.jsonl")
        assert "word:lost" in archive.read_text()
        until(lambda: "changes-discarded" in stale.cli("alerts").out, "the alert fires", SETTLE_S)
        assert "two histories" in stale.cli("events").good().out

        cluster.write("site", "together", through=survivor)
        cluster.wait_values("site", ["common", "kept", "together"])
