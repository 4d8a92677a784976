"""Of two overlapping deploys, the one that started later wins."""

import pytest

from consensus.state.commands.deploy_order import BeginDeploy
from consensus.state.handlers.deploys import order as deploy_order
from consensus.state.queries.ingress.traffic_claims import REMEDIATION_ACTOR
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from tests.support.consensus.desired_state import make_spec
from tests.support.node.latest_schema import Upgraded


def web(version):
    return make_spec("web", env={"VERSION": version})


def begin(cluster):
    return cluster.apply(BeginDeploy(at_ms=cluster.at_ms)).ticket


@pytest.fixture
def cluster():
    made = Upgraded.running(web("first"))
    made.deploy(web("live"))
    return made


LATER = {
    "deploy": lambda cluster: cluster.put(web("newer"), ticket=begin(cluster)),
    "no change": lambda cluster: cluster.put(web("live"), ticket=begin(cluster)),
    "old client": lambda cluster: cluster.put(web("newer")),
    "prune": lambda cluster: cluster.put(make_spec("api"), prune=("default",), ticket=begin(cluster)),
    "rollback": lambda cluster: cluster.roll_back("default/web", 1),
    "stop": lambda cluster: cluster.stop("default/web"),
    "removal": lambda cluster: cluster.remove("default/web"),
}


@pytest.mark.parametrize("change", LATER)
def test_older_deploy_is_rejected_whole_after_a_later_change(cluster, change):
    older = begin(cluster)
    assert not LATER[change](cluster).error
    cluster.state = decode_snapshot(encode_snapshot(cluster.state))
    before = cluster.image()
    assert cluster.put(make_spec("extra"), web("older"), ticket=older).error == "conflict"
    assert cluster.image() == before
    cluster.deploy(web("older"), ticket=begin(cluster))


def test_deploys_that_commit_in_order_both_apply(cluster):
    older, newer = begin(cluster), begin(cluster)
    cluster.deploy(web("older"), ticket=older)
    cluster.deploy(web("newer"), ticket=newer)
    assert cluster.record().spec == web("newer")


@pytest.mark.parametrize(("older_prunes", "newer_prunes"), [(("default",), ()), ((), ("default",))])
def test_pruning_conflicts_with_any_service_of_the_project(cluster, older_prunes, newer_prunes):
    older = begin(cluster)
    cluster.deploy(make_spec("api"), prune=newer_prunes, ticket=begin(cluster))
    assert cluster.put(make_spec("mailer"), prune=older_prunes, ticket=older).error == "conflict"


def test_unrelated_rejected_and_automatic_changes_supersede_nothing(cluster):
    older = begin(cluster)
    cluster.deploy(make_spec("api"), ticket=begin(cluster))
    assert cluster.put(make_spec("web", replicas=-1), ticket=begin(cluster)).error
    assert cluster.put(web("forged"), ticket=10**9).error == "invalid_request"
    cluster.scale("default/web", 2)
    cluster.deploy(web("remedied"), actor=REMEDIATION_ACTOR)
    cluster.deploy(web("older"), ticket=older)


def test_dropped_marks_still_reject_older_deploys(cluster, monkeypatch):
    monkeypatch.setattr(deploy_order, "DEPLOY_MARKS_KEPT", 2)
    monkeypatch.setattr(deploy_order, "TRIM_BATCH", 2)
    older = begin(cluster)
    for name in ("web", *"abcdef"):
        cluster.put(make_spec(name))
    assert len(cluster.state.deploy_marks) < 4
    assert cluster.put(web("older"), ticket=older).error == "conflict"
    cluster.deploy(web("newer"), ticket=begin(cluster))


def test_mixed_cluster_stores_no_marks():
    assert not Upgraded.running(web("live"), schema=2).state.deploy_marks
