"""Real daemons of 0.6.0 and 0.7.0 beside this release."""

import contextlib

import msgspec
import pytest

from orca.model.spec.service import ContainerImage, PullPolicy, ServiceSpec
from tests.process.daemon.test_registry_logins import DockerPeer
from tests.support.hosts.releases import LAST_RELEASE, RELEASE_0_6, export_commit
from tests.support.images import ensure_image, remove_by_label, why_no_docker
from tests.support.local_cluster import CHANGED, SETTLE_S, Cluster
from tests.support.waiting import until

pytestmark = pytest.mark.long
STEP = "upgrade every node to 0.7.0 first, or stop all daemons"


def use(node, commit):
    node.env = {"PYTHONSAFEPATH": "1", "PYTHONPATH": str(export_commit(commit))} if commit else {}


def restart(node, commit):
    assert node.stop() == 0
    use(node, commit)
    node.start()


@contextlib.contextmanager
def cluster_of(directory, *commits):
    """Yield a cluster that has not started, with a node for each commit. None is this release."""
    cluster = Cluster(directory, len(commits))
    for node, commit in zip(cluster.nodes, commits, strict=True):
        use(node, commit)
    try:
        yield cluster
    finally:
        cluster.kill_all()


def assert_refuses_to_start(node):
    node.spawn()
    assert node.process.wait(SETTLE_S) == 4, node.log
    assert STEP in " ".join(" ".join(node.log.splitlines()[-6:]).split())
    assert "Traceback" not in node.log


def test_node_that_is_upgraded_too_early_exits_and_its_release_starts_again(tmp_path):
    with cluster_of(tmp_path, RELEASE_0_6, RELEASE_0_6, RELEASE_0_6) as cluster:
        cluster.start()
        cluster.wait_settled()
        cluster.write("word", "before")
        early = cluster.nodes[0]

        assert early.stop() == 0
        use(early, None)
        assert_refuses_to_start(early)

        use(early, RELEASE_0_6)
        early.start()
        cluster.write("word", "after", through=early)
        cluster.wait_values("word", ["before", "after"])


@pytest.mark.docker
@pytest.mark.skipif(bool(why_no_docker()), reason=why_no_docker() or "an engine answers")
def test_containers_outlast_a_refused_start_and_an_all_stop_upgrade(tmp_path):
    image = ContainerImage(image=ensure_image(), pull=PullPolicy.NEVER, command=("sleep", "600"))
    spec = ServiceSpec(name="sleeper", source=image, replicas=2)
    with cluster_of(tmp_path, RELEASE_0_6, RELEASE_0_6) as cluster, contextlib.ExitStack() as cleanup:
        cluster.nodes = [DockerPeer(node.directory, name=node.name, env=node.env) for node in cluster.nodes]
        first, second = cluster.nodes
        cleanup.callback(lambda: remove_by_label(f"orca.cluster={first.cluster}"))
        cleanup.callback(cluster.kill_all)
        cluster.start()
        until(lambda: len(first.get("/v1/status").json()["nodes"]) == 2, "both nodes take replicas", SETTLE_S)
        assert first.post("/v1/deploys", {"specs": [msgspec.to_builtins(spec)]}).status in CHANGED
        until(lambda: len(first.started_at()) == 2, "both replicas run", SETTLE_S)
        started_at = first.started_at()

        assert second.stop() == 0
        use(second, None)
        assert_refuses_to_start(second)
        assert first.started_at() == started_at

        assert first.stop() == 0
        use(first, None)
        cluster.restart_dead()
        cluster.write("word", "upgraded")
        assert first.started_at() == started_at


def test_straggler_of_an_all_stop_upgrade_is_rejected_once_and_admitted_with_0_7_0(tmp_path):
    with cluster_of(tmp_path, RELEASE_0_6, RELEASE_0_6, RELEASE_0_6) as cluster:
        cluster.start()
        cluster.wait_settled()
        cluster.write("word", "before")
        *upgraded, straggler = cluster.nodes
        for node in cluster.nodes:
            assert node.stop() == 0
        for node in upgraded:
            use(node, None)
            node.spawn()
        for node in upgraded:
            node.wait_up()
        leader = cluster.wait_leader()

        straggler.start()
        until(lambda: STEP in straggler.log, "the old node is told why", SETTLE_S)
        until(lambda: "rejected peer" in leader.log, "the leader logs it", SETTLE_S)
        assert straggler.quorum()["leader"] is None

        # Its record still says 0.6.0 when it connects.
        restart(straggler, LAST_RELEASE)
        cluster.write("word", "after", through=straggler)
        cluster.wait_values("word", ["before", "after"])
        assert leader.log.count("rejected peer") == 1


@pytest.mark.parametrize(
    ("founder", "joiner"), [(None, RELEASE_0_6), (RELEASE_0_6, None)], ids=["old joiner", "old cluster"]
)
def test_join_across_the_gap_fails_with_the_step(tmp_path, founder, joiner):
    with cluster_of(tmp_path, founder, joiner) as cluster:
        first, second = cluster.nodes
        first.start()
        second.peers, second.token = (first.address,), first.make_token()
        assert_refuses_to_start(second)


def test_nodes_of_0_7_0_and_this_release_join_each_other(tmp_path):
    with cluster_of(tmp_path, LAST_RELEASE, None, LAST_RELEASE) as cluster:
        cluster.nodes[0].start()
        for member, joiner in zip(cluster.nodes, cluster.nodes[1:], strict=False):
            joiner.peers, joiner.token = (member.address,), member.make_token()
            joiner.start()
        cluster.wait_settled()
        for node in cluster.nodes:
            cluster.write("word", node.name, through=node)

        restart(cluster.nodes[1], LAST_RELEASE)  # a failed upgrade goes back
        cluster.wait_values("word", ["n1", "n2", "n3"])
