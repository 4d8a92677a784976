"""The replica count of an autoscaled service: which commands keep it and which change it."""

from typing import Any

from consensus.scheduler.autoscaling import Recommendation, scaling_command
from consensus.state.cluster import Outcome
from consensus.state.commands import Autoscale
from consensus.state.commands.quotas import SetQuota
from orca.model.ids import ProjectName, ServiceId
from orca.model.spec.scaling import ScaleSpec
from orca.model.units import WallMs
from tests.support.consensus.desired_state import Cluster, make_spec
from tests.support.consensus.state.command_builders import done

WEB = ServiceId("default/web")
SCALE = ScaleSpec(copies_min=2, copies_max=8, cpu_percent=70)


def scaled(image: str = "web:1", **fields: Any) -> Any:
    return make_spec(image=image, **{"replicas": 2, "scale": SCALE, **fields})


def adjust(cluster: Cluster, before: int, replicas: int) -> Outcome:
    return cluster.apply(
        Autoscale(
            at_ms=WallMs(cluster.at_ms), service=WEB, before=before, replicas=replicas, wanted=replicas, reason="cpu"
        )
    )


def wish(replicas: int, wanted: int | None = None, peak: int = 0) -> Recommendation:
    return Recommendation(replicas=replicas, wanted=replicas if wanted is None else wanted, peak=peak, reason="cpu")


def test_autoscaled_count_survives_deploy_rollback_and_restart_without_a_revision() -> None:
    cluster = Cluster()
    cluster.put(scaled())
    assert not adjust(cluster, 2, 5).error
    assert cluster.record().current.revision == 1
    assert cluster.put(scaled()).changes[0].revision == 1, "the same file changes nothing"
    cluster.put(scaled("web:2"))
    assert cluster.record().replicas == 5
    cluster.roll_back(WEB, 1)
    assert (cluster.record().current.cause, cluster.record().replicas) == ("rollback to 1", 5)
    cluster.put(scaled("web:2", scale=ScaleSpec(copies_max=3, cpu_percent=70)))
    assert cluster.record().replicas == 3
    cluster.put(make_spec(image="web:2", replicas=1))
    assert cluster.record().replicas == 1, "who does not scale itself has what its file says"


def test_manual_scale_within_limits_is_the_new_autoscaling_baseline() -> None:
    cluster = Cluster()
    cluster.put(scaled())
    assert "2 to 8" in cluster.scale(WEB, 9).message
    assert not cluster.scale(WEB, 4).error
    record = cluster.record()
    assert (record.replicas, record.current.revision) == (4, 1)
    assert record.scaling is not None
    assert record.scaling.actor
    assert adjust(cluster, 2, 5).error == "conflict", "decided before somebody said 4"
    assert adjust(cluster, 4, 9).error == "invalid_request"
    cluster.stop(WEB)
    assert adjust(cluster, 4, 5).error == "conflict"


def test_scaling_cap_is_reported_once_and_cleared_after_the_cooldown() -> None:
    cluster = Cluster()
    cluster.put(scaled())
    done(cluster, SetQuota, project=ProjectName("default"), copies=5)

    def step(*args: Any, blocked: str = "") -> tuple[int, str] | None:
        command = scaling_command(cluster.state, cluster.record(), wish(*args), blocked, WallMs(cluster.at_ms))
        if command is None:
            return None
        assert not cluster.apply(command).error
        return command.replicas, command.limit

    found = step(8)
    assert found is not None
    assert found[0] == 5
    assert "has a quota of 5 replicas" in found[1]
    assert step(8) is None, "nothing is new"
    assert step(5, 5, 8) is None, "it wanted more a moment ago"
    assert step(5, 5, 5) == (5, "")
    assert step(3, 3, 5) == (3, "")
    assert step(4, blocked="no node can take it") == (3, "no node can take it")
