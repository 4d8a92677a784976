"""The scheduler stops replicas for a switch and starts them with their data, and a move knows where it can go."""

import pytest

from consensus.scheduler.moves.volume_moves import (
    choose_target,
    describe_move,
    finished_users,
    may_have_started,
    runs_of_users,
    start_progress,
    switch_delay,
    target_refusal,
)
from consensus.state.commands import CordonNode, DrainNode
from consensus.state.commands.volume_transfers import FailMove
from orca.model.replicas.allocation import Phase
from orca.model.spec.service import DependencySpec, PlacementSpec, Resources, RestartPolicy, RestartSpec, ServiceMode
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.volume_cluster import DATA, A, B, C, D, VolumeCluster, database, mount

READER = database(mount("data", read_only=True), name="reader")
JOB = database(name="job", restart=RestartSpec(policy=RestartPolicy.NEVER))
ONE_SHOT = database(name="job", restart=RestartSpec(policy=RestartPolicy.ON_FAILURE, may_finish=True))


def ask(cluster, question, name="m1"):
    return question(cluster.situation(), cluster.state.volume_moves[name])


@pytest.mark.parametrize(("phase", "nodes"), [("copying", [A]), ("switching", []), ("starting", [B]), ("done", [B])])
def test_writers_and_readers_run_only_on_the_owner_and_not_during_the_switch(phase, nodes):
    cluster = VolumeCluster.running(database(), READER, make_spec("bystander", placement=PlacementSpec(node="a")))
    bystander = cluster.copies("default/bystander")
    cluster.move(phase)
    cluster.settle()
    assert cluster.where() == cluster.where("reader") == nodes
    assert cluster.copies("default/bystander") == bystander


def test_blocked_replica_names_the_move():
    cluster = VolumeCluster.running()
    cluster.move("switching")
    cluster.settle()
    assert "is handing it over to b" in cluster.plan.blocked["default/web"]


def test_only_the_slot_on_the_source_stops():
    cluster = VolumeCluster.running(database(replicas=2))
    other = cluster.copies()[1]
    cluster.move("done", target=C)
    assert cluster.where() == [C, B]
    assert cluster.copies()[1] == other


@pytest.mark.parametrize("spec", [JOB, ONE_SHOT])
@pytest.mark.parametrize("is_promotion", [False, True])
def test_finished_job_is_not_run_again(spec, is_promotion):
    cluster = VolumeCluster.running(database(), spec)
    (job,) = cluster.copies("default/job")
    cluster.report(job.id, Phase.COMPLETED)
    if is_promotion:
        cluster.set_standby()
        cluster.lose("a")
        cluster.begin_promotion()
        cluster.switch("p1", finished=ask(cluster, finished_users, "p1"))
    else:
        cluster.move("starting")
    cluster.settle()
    assert (cluster.where(), cluster.copies("default/job")) == ([B], [job])


def test_switch_waits_for_a_running_job_and_for_a_rollout():
    cluster = VolumeCluster.running()
    cluster.move("copying")
    assert ask(cluster, switch_delay) == ""
    assert not cluster.put(database(), JOB).error
    cluster.think_all()
    assert ask(cluster, describe_move) == "copying to b; waiting for job job to finish"
    cluster.settle()
    cluster.put(database(image="web:2"))
    assert "waiting for the rollout of web" in ask(cluster, switch_delay)
    cluster.settle()
    assert ask(cluster, switch_delay) == ""


@pytest.mark.parametrize(
    ("first", "then", "restarts", "expected"),
    [
        (Phase.RUNNING, Phase.RUNNING, 0, False),
        (Phase.BACKOFF, Phase.BACKOFF, 0, False),
        (Phase.PENDING, Phase.PREPARING, 0, False),
        (Phase.BACKOFF, Phase.BACKOFF, 1, True),
        (Phase.PREPARING, Phase.COMPLETED, 0, True),
        (Phase.STARTING, Phase.STARTING, 0, True),
    ],
)
def test_run_between_two_planning_passes_is_noticed_even_if_it_has_ended(first, then, restarts, expected):
    cluster = VolumeCluster.running()
    looks = []
    for phase, count in ((first, 0), (then, restarts)):
        cluster.report(cluster.copies()[0].id, phase, restarts=count)
        looks.append(runs_of_users(cluster.situation(), A, frozenset({DATA})))
    assert may_have_started(*looks) is expected


def test_moved_replica_does_not_wait_for_its_dependencies_again():
    cluster = VolumeCluster.running(
        make_spec("first", placement=PlacementSpec(node="d")), database(depends_on=(DependencySpec(service="first"),))
    )
    cluster.stop("default/first")
    cluster.settle()
    cluster.move("done", source=cluster.where()[0], target=C)
    assert cluster.where() == [C]


@pytest.mark.parametrize("closing", [CordonNode, DrainNode])
def test_failed_move_restarts_the_replica_on_a_closed_source(closing):
    cluster = VolumeCluster.running()
    cluster.order(closing, node=A)
    cluster.move("switching")
    cluster.settle()
    cluster.do(FailMove, move="m1", failure="no space")
    cluster.settle()
    assert cluster.where() == [A]


def test_restart_after_a_drain_deadline_does_not_loop():
    cluster = VolumeCluster.running()
    cluster.do(DrainNode, node=A, deadline_at_ms=cluster.at_ms + 5_000, with_volumes=True)
    cluster.move("switching")
    cluster.settle()
    cluster.at_ms += 5_000
    cluster.do(FailMove, move="m1", failure="no space")
    before = cluster.ids.made
    cluster.settle()
    assert cluster.where() == []
    assert cluster.ids.made - before <= 1


def test_move_that_failed_before_it_stopped_the_replica_does_not_exempt_it_from_a_later_drain():
    cluster = VolumeCluster.running()
    cluster.move("switching")
    cluster.do(FailMove, move="m1", failure="no space")
    before = cluster.ids.made
    cluster.order(DrainNode, node=A, deadline_at_ms=cluster.at_ms + 5_000)
    assert (cluster.where(), cluster.ids.made) == ([], before)


def test_new_slots_avoid_nodes_that_receive_or_keep_a_volume_copy():
    cluster = VolumeCluster.running(database(placement=PlacementSpec(copies_per_node_max=1)))
    cluster.set_standby(target=C)
    cluster.move("copying")
    cluster.scale("default/web", 2)
    cluster.settle()
    assert cluster.where() == [A, D]


def test_move_is_proven_only_by_a_healthy_replica():
    cluster = VolumeCluster.running()
    cluster.move("starting")
    assert ask(cluster, start_progress).waits_for == "web.1 (not placed)"
    cluster.think_all()
    cluster.report(cluster.copies()[0].id, Phase.BACKOFF, reason="exit code 1")
    assert ask(cluster, describe_move) == "starting on b; waiting for web.1 (exit code 1) to become healthy"
    cluster.settle()
    progress = ask(cluster, start_progress)
    assert (progress.waits_for, progress.is_proven) == ("", True)
    cluster.stop("default/web")
    progress = ask(cluster, start_progress)
    assert (progress.waits_for, progress.is_proven) == ("", False)


@pytest.mark.parametrize(
    ("specs", "refusal"),
    [
        ((database(),), ""),
        ((database(placement=PlacementSpec(node="a")),), "web.1 cannot run on b"),
        ((database(), database(name="agent", mode=ServiceMode.GLOBAL)), "agent is a global service"),
        (
            (
                database(resources=Resources(cpu_milli=1500)),
                database(name="second", resources=Resources(cpu_milli=1500)),
                make_spec("filler", resources=Resources(cpu_milli=1500), placement=PlacementSpec(node="b")),
            ),
            "web.1 cannot run on b",
        ),
    ],
)
def test_target_must_fit_all_replicas_of_the_group(specs, refusal):
    cluster = VolumeCluster.running(*specs)
    found = target_refusal(cluster.situation(), cluster.group(), B)
    assert found.startswith(refusal)
    assert bool(found) is bool(refusal)


def test_target_is_live_and_open_and_the_standby_comes_last():
    cluster = VolumeCluster.running()
    cluster.set_standby()
    assert choose_target(cluster.situation(), cluster.group()) == (C, "")
    cluster.lose("c")
    cluster.order(CordonNode, node=D)
    assert target_refusal(cluster.situation(), cluster.group(), C) == "c is unreachable"
    assert choose_target(cluster.situation(), cluster.group()) == (B, "")


def test_target_is_never_the_standby_of_another_replica():
    cluster = VolumeCluster.running(database(replicas=2))
    cluster.set_standby(source=B, target=C)
    cluster.lose("d")
    target, reason = choose_target(cluster.situation(), cluster.group(DATA, A))
    assert target is None
    assert "c keeps the standby of the volume on b" in reason
