"""The status of an unresponsive node is shown as stale."""

import msgspec

from node.workloads.stale_status import NodeLiveness, known_nodes, mark_services, without_ages
from orca.model.ids import NodeId
from orca.model.nodes.members import MemberState, MemberView
from tests.support.orca.commands import views
from tests.support.orca.commands.views import allocation_view, service


def member(state: MemberState, heard_age_ms: int | None = 400) -> MemberView:
    return MemberView(
        name="n2", id=NodeId("n-2"), address="", state=state, state_age_ms=9_000, heard_age_ms=heard_age_ms
    )


def test_only_an_unresponsive_node_has_a_silence_age() -> None:
    assert known_nodes([member(MemberState.ALIVE)]) == {NodeId("n-2"): NodeLiveness("n2", None)}
    assert known_nodes([member(MemberState.FAILED, 12_000)])[NodeId("n-2")].silent_ms == 12_000
    assert known_nodes([member(MemberState.FAILED, None)])[NodeId("n-2")].silent_ms == 9_000
    assert known_nodes([]) == {}


def test_replicas_inherit_the_silence_age_of_their_node() -> None:
    mine, theirs = (
        allocation_view("web", ready=True),
        msgspec.structs.replace(allocation_view("web", 1, ready=True), node=NodeId("n-2")),
    )
    (marked,) = mark_services((service("web", mine, theirs),), {NodeId("n-2"): NodeLiveness("n2", 12_000)})
    assert [(one.node_name, one.silent_ms, one.is_ready) for one in marked.allocations] == [
        ("", None, True),
        ("n2", 12_000, True),
    ]
    (later,) = mark_services((service("web", mine, theirs),), {NodeId("n-2"): NodeLiveness("n2", 13_000)})
    assert without_ages((marked,)) == without_ages((later,)), "a watch would never be quiet"


def test_replica_on_a_failed_node_does_not_count_as_ready():
    replica = views.allocation_view("db", 0, 1, ready=True)
    service = views.service("db", replica, revision=1)
    for is_gone, ready in ((False, 1), (True, 0)):
        (marked,) = mark_services((service,), {replica.node: NodeLiveness("n1", 9000, is_gone)})
        assert marked.ready == ready
