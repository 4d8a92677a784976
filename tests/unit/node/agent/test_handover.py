"""Whether a stopping daemon hands over, to whom, and for how long it waits."""

from functools import partial
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from consensus.postgres.group import GroupPhase, PostgresGroup
from consensus.raft import PeerProgress
from consensus.state.cluster import ClusterState
from consensus.state.records.nodes import NodeRecord
from node.agent.handover.driver import HANDOVER_S, Handover
from node.agent.handover.policy import HandoverStep, database_step, next_leader, staying_nodes
from orca.errors import NotLeaderError
from orca.model.nodes.facts import NodeAvailability, NodeFacts
from orca.model.nodes.ingress_facts import IngressFacts
from orca.model.postgres import PostgresReport, PostgresRole

SERVICE = "shop/db"
FINISHED, WAIT = HandoverStep(is_finished=True), HandoverStep()
STOPPED = PostgresReport(group="g", copy="a", role=PostgresRole.STOPPED)


def database(primary="a", **changes):
    """Return the state and the reports of a healthy database. Each copy is named after its node."""
    standbys = {node: node for node in "abc" if node != primary}
    group = PostgresGroup(
        id="g",
        password="",
        volumes=("shop/data",),
        members={"a": 0, "b": 1, "c": 2},
        primary=primary,
        primary_copy=primary,
        phase=GroupPhase.SERVING,
        synchronous=standbys,
        guarantors=standbys,
        is_protected=True,
    )
    state = ClusterState()
    state.nodes.update({node: NodeRecord(id=node, name=node, admitted_at_ms=0) for node in "abc"})
    state.postgres[SERVICE] = replace(group, **changes)
    reports = {n: PostgresReport(group="g", copy=n, role=PostgresRole.STANDBY, is_streaming=True) for n in standbys}
    lags = dict(zip(standbys, (500, 0), strict=True))
    return state, reports | {primary: PostgresReport(group="g", copy=primary, role=PostgresRole.PRIMARY, lags=lags)}


def step(state, reports, staying="bc"):
    return database_step(state, SERVICE, reports, "a", set(staying))


def test_standby_with_the_least_lag_is_asked_first():
    assert step(*database()).successors == ("c", "b")


def test_standby_on_a_stopping_or_draining_node_is_not_asked():
    state, reports = database()
    assert step(state, reports, staying="b").successors == ("b",)
    state.nodes["b"] = replace(state.nodes["b"], availability=NodeAvailability.DRAINING)
    assert step(state, reports).successors == ("c",)
    assert step(state, reports, staying="b") == FINISHED


@pytest.mark.parametrize("phase", GroupPhase)
def test_shutdown_does_not_wait_without_a_standby(phase):
    assert step(*database(phase=phase), staying="") == FINISHED


def test_shutdown_does_not_wait_for_standbys_that_do_not_stream():
    state, reports = database()
    assert step(state, {node: replace(report, is_streaming=False) for node, report in reports.items()}) == FINISHED


def test_shutdown_does_not_wait_for_a_primary_that_has_already_stopped():
    state, reports = database()
    del reports["a"]
    assert step(state, reports) == FINISHED


@pytest.mark.parametrize(
    "changes",
    [
        {"successor": "b"},
        {"is_protected": False},
        {"phase": GroupPhase.STEPPING_DOWN},
        {"phase": GroupPhase.ELECTING},
        {"primary": "b", "phase": GroupPhase.PROMOTING},
        {"primary": "b", "successor": "a"},
    ],
)
def test_change_in_progress_is_awaited_without_another_request(changes):
    assert step(*database(**changes)) == WAIT


def test_handover_ends_once_the_new_primary_takes_writes_and_the_former_one_is_rewound():
    state, reports = database(primary="b")
    assert step(state, reports) == FINISHED
    assert step(state, reports | {"b": replace(reports["b"], lags={})}) == WAIT
    assert step(state, reports | {"a": STOPPED}) == WAIT
    assert step(state, reports | {"a": replace(STOPPED, problem="no space left")}) == FINISHED


def test_leadership_goes_to_the_staying_voter_with_the_longest_log():
    def follower(node, match_index, *, is_voter=True):
        progress = {"next_index": 0, "state": None, "lag": 0, "contact_at": 0, "has_caught_up": True}
        return PeerProgress(node=node, is_voter=is_voter, match_index=match_index, **progress)

    followers = [follower("b", 7), follower("c", 8), follower("d", 9), follower("e", 9, is_voter=False)]
    assert next_leader(followers, {"b", "c", "e"}) == "c"
    assert next_leader(followers, {"e"}) is None


def test_nodes_that_are_stopping_too_do_not_stay():
    facts = NodeFacts(id="a", name="a", version="", architecture="", cpu_milli=0, memory_bytes=0)
    alive = {"a": facts, "b": facts, "c": replace(facts, ingress=IngressFacts(is_stopping=True))}
    assert staying_nodes("a", alive) == {"b"}


def handover_seconds(withdrawal_s, *, has_quorum):
    """Return the virtual time that the handover of a follower without a database takes."""

    async def read_barrier(deadline_s):
        await trio.sleep(0.01 if has_quorum else deadline_s)
        if not has_quorum:
            raise NotLeaderError("no leader")

    async def run():
        replica = SimpleNamespace(state=ClusterState(), is_leader=False, read_barrier=read_barrier)
        context = SimpleNamespace(identity=SimpleNamespace(node="a"), observed=None)
        ingress = SimpleNamespace(hand_over=partial(trio.sleep, withdrawal_s))
        await Handover(context, SimpleNamespace(replica=replica, proposer=None), ingress).run()
        return trio.current_time()

    return trio.run(run, clock=MockClock(autojump_threshold=0))


def test_handover_takes_as_long_as_its_roles_need_up_to_a_limit():
    assert handover_seconds(12, has_quorum=True) == 12
    assert handover_seconds(3600, has_quorum=True) == HANDOVER_S


def test_handover_gives_up_soon_without_a_quorum():
    assert handover_seconds(3600, has_quorum=False) < 7
