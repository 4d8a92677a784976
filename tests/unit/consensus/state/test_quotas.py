"""Quota enforcement and its error messages."""

from typing import Any

import pytest

from consensus.state.cluster import Outcome
from consensus.state.commands import CommitPlan, RolloutUpdate
from consensus.state.commands.quotas import RemoveQuota, SetQuota
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from orca.model.ids import ProjectName
from orca.model.services.views import RolloutState
from orca.model.spec.service import Resources, RestartPolicy, RestartSpec, ScheduleSpec, ServiceMode, ServiceSpec
from orca.model.units import Bytes, MilliCpu, WallMs
from tests.support.consensus.desired_state import Cluster, make_spec
from tests.support.consensus.state.command_builders import admit, ask, done, refused

SHOP = ProjectName("shop")


def sized(name: str = "web", replicas: int = 1, cpu: int = 1000, memory: int = 2**30, **fields: Any) -> ServiceSpec:
    resources = Resources(cpu_milli=MilliCpu(cpu) if cpu else None, memory_bytes=Bytes(memory) if memory else None)
    return make_spec(name, project=SHOP, replicas=replicas, resources=resources, **fields)


def limited(**limits: int) -> Cluster:
    cluster = Cluster()
    done(cluster, SetQuota, project=SHOP, **limits)
    return cluster


def test_deploy_over_quota_is_rejected_with_usage_and_what_would_fit() -> None:
    cluster = limited(cpu_milli=8000)
    assert not cluster.put(sized("api", 3)).error
    outcome = cluster.put(sized("web", 4, cpu=1500))
    assert outcome.error == "quota_exceeded"
    assert outcome.message == (
        "project shop has a quota of 8 cpu and uses 3; this change would use 9. shop/web fits with 3 replicas, not 4; "
        "an admin can raise it with `orca quota set shop --cpu ...`"
    )
    assert list(cluster.state.services) == ["shop/api"]
    assert not cluster.put(sized("web", 3, cpu=1500)).error


@pytest.mark.parametrize(
    ("limits", "spec"),
    [
        ({"copies": 2}, sized(replicas=3)),
        ({"cpu_milli": 500}, sized()),
        ({"memory_bytes": 2**29}, sized()),
        ({"cpu_milli": 9000}, sized(cpu=0)),
        ({"memory_bytes": 2**40}, sized(memory=0)),
    ],
)
def test_each_quota_limit_is_enforced_and_requires_per_replica_limits(
    limits: dict[str, int], spec: ServiceSpec
) -> None:
    cluster = limited(**limits)
    assert cluster.put(spec).error == "quota_exceeded"
    done(cluster, RemoveQuota, project=SHOP)
    assert not cluster.put(spec).error


def test_services_are_admitted_or_rejected_together_and_prune_frees_quota() -> None:
    cluster = limited(copies=3)
    assert cluster.put(sized("a", 2), sized("b", 2)).message.partition(". ")[2].startswith("That is 1 over")
    assert not cluster.put(sized("a", 3)).error
    assert cluster.put(sized("b", 2)).error == "quota_exceeded"
    assert not cluster.put(sized("b", 2), prune=("shop",)).error
    assert not cluster.put(make_spec("web", replicas=9)).error, "another project"


def test_quota_restricts_increases_but_never_decreases() -> None:
    cluster = limited(copies=4)
    cluster.put(sized("web", 3))
    cluster.put(sized("api", 1))
    assert cluster.scale("shop/web", 4).error == "quota_exceeded"
    cluster.stop("shop/web")
    assert not cluster.scale("shop/api", 4).error
    assert cluster.start("shop/web").error == "quota_exceeded"
    assert cluster.restart("shop/web").error == "quota_exceeded", "a restart starts what is stopped"
    done(cluster, SetQuota, project=SHOP, copies=1)
    assert not cluster.put(sized("api", 4, image="web:2")).error, "an existing service may be redeployed"
    assert not cluster.scale("shop/api", 3).error
    assert not cluster.restart("shop/api").error
    assert cluster.roll_back("shop/api", 1).error == "", "that one had a single replica"
    assert cluster.roll_back("shop/api", 2).error == "quota_exceeded"


def test_finished_and_scheduled_services_are_free_and_global_counts_per_node() -> None:
    cluster = limited(copies=2)
    job = sized("job", 2, restart=RestartSpec(policy=RestartPolicy.NEVER))
    cluster.put(job)
    assert cluster.put(sized()).error == "quota_exceeded"
    settle(cluster, "shop/job")
    assert not cluster.put(sized()).error
    assert not cluster.put(job).error, "nothing to do, so nothing is taken"
    assert not cluster.put(sized("nightly", 5, schedule=ScheduleSpec(cron="0 3 * * *"))).error
    for name in ("n-1", "n-2"):
        admit(cluster, name)
    everywhere = sized("agent", mode=ServiceMode.GLOBAL)
    assert cluster.put(everywhere).error == "quota_exceeded"
    cluster.remove("shop/web")
    assert not cluster.put(everywhere).error
    admit(cluster, "n-3")
    assert not cluster.put(sized("agent", mode=ServiceMode.GLOBAL, image="web:2")).error


def settle(cluster: Cluster, service: str) -> Outcome:
    """The rollout of `service` is complete."""
    record = cluster.record(service)
    update = RolloutUpdate(
        service=record.id,
        revision=record.current.revision,
        state=RolloutState.COMPLETED,
        healthy=record.replicas,
        deadline_at_ms=WallMs(0),
    )
    return cluster.apply(CommitPlan(base=cluster.state.revision, at_ms=WallMs(cluster.at_ms), rollouts=(update,)))


def test_quota_changes_limit_by_limit_and_one_that_limits_nothing_is_rejected() -> None:
    cluster = limited(cpu_milli=1000, copies=5)
    done(cluster, SetQuota, project=SHOP, copies=None, memory_bytes=2**30)
    quota = cluster.state.quotas[SHOP]
    assert (quota.cpu_milli, quota.memory_bytes, quota.copies) == (1000, 2**30, None)
    assert decode_snapshot(encode_snapshot(cluster.state)).quotas == cluster.state.quotas
    refused(cluster, "invalid_request", SetQuota, project=SHOP, copies=-1)
    refused(cluster, "invalid_request", SetQuota, project=SHOP, cpu_milli=None, memory_bytes=None)
    refused(cluster, "invalid_request", SetQuota, project=ProjectName("empty"))
    refused(cluster, "not_found", RemoveQuota, project=ProjectName("empty"))
    assert ask(cluster, RemoveQuota, project=SHOP).error == ""
    assert {one.subject for one in cluster.state.audit.values()} == {"project shop", "project empty"}
