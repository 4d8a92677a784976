"""A copy of a data directory stops while its original runs. Once the original is gone, it starts and catches up."""

import shutil

import pytest

from tests.support.local_cluster import Peer, running_cluster
from tests.support.waiting import until

pytestmark = pytest.mark.long


def copy_of(node, directory):
    shutil.copytree(node.data, directory / "data", ignore=shutil.ignore_patterns("*.sock"))
    return Peer(directory, name=node.name)


def assert_stops(clone):
    assert clone.process.wait(60) == 4, clone.log
    assert "is a cloned data directory" in "".join(clone.log.splitlines()[-5:])
    assert "Traceback" not in clone.log


def has_alert(node):
    return any(one["rule"] == "node-cloned" for one in node.get("/v1/alerts").json()["alerts"])


def test_clone_stops_and_raises_an_alert_but_a_moved_node_starts(tmp_path):
    with running_cluster(1) as cluster:
        (first,) = cluster.nodes
        second = Peer(tmp_path, name="n2", peers=(first.address,), token=first.make_token(), options=("--join-only",))
        cluster.nodes.append(second)
        second.spawn()
        assert second.process.wait(60) == 0, second.log
        # This copy has never run, so only its peer knows where the original is.
        clone = copy_of(second, tmp_path / "clone")
        cluster.nodes.append(clone)
        second.token, second.options = "", ()
        second.start()
        clone.spawn()
        assert_stops(clone)
        until(lambda: has_alert(first), "the alert fires")
        assert second.answers()

        # A clone that cannot reach the original starts, and stops once they meet.
        second.pause()
        clone.start()
        second.resume()
        assert_stops(clone)
        assert second.answers()

        assert second.stop() == 0
        moved = copy_of(second, tmp_path / "moved")
        cluster.nodes.append(moved)
        moved.start()
        assert moved.id == second.id
        until(lambda: moved.write("web", "moved").status == 202, "the moved node takes changes")

        # The only voter returns from a snapshot. The other node has what it lost.
        assert first.stop() == 0
        shutil.copytree(first.data, tmp_path / "snapshot", ignore=shutil.ignore_patterns("*.sock"))
        first.start()
        cluster.write("site", "forgotten", through=first)
        cluster.wait_values("site", ["forgotten"], [moved])
        assert first.stop() == 0
        shutil.rmtree(first.data)
        shutil.copytree(tmp_path / "snapshot", first.data)
        first.start()
        assert first.values("site") == ["forgotten"]
        cluster.write("site", "later", through=first)
        cluster.wait_values("site", ["forgotten", "later"], [first, moved])

        # It returns from the snapshot again, and goes on while the other node is down.
        assert (first.stop(), moved.stop()) == (0, 0)
        shutil.rmtree(first.data)
        shutil.copytree(tmp_path / "snapshot", first.data)
        first.start()
        until(lambda: first.write("site", "alone").status == 202, "the only voter takes changes")
        moved.start()
        cluster.wait_values("site", ["alone"], [first, moved])
        assert list((moved.data / "set-aside").glob("log-*.jsonl"))
        until(lambda: "went on without changes" in first.cli("events").good().out, "the loss is reported")


def test_clone_of_a_single_node_stops_before_it_rejoins(tmp_path):
    with running_cluster(1) as cluster:
        (original,) = cluster.nodes
        original.pause()
        clone = copy_of(original, tmp_path)
        original.resume()
        cluster.nodes.append(clone)
        clone.peers, clone.token = (original.address,), original.make_token()
        clone.spawn()
        assert_stops(clone)
        assert "node joined" not in original.log
        assert original.answers()
