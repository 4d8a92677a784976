"""Which live nodes are given up, and how a node finds out that a link has failed."""

import pytest
from msgspec.structs import replace

from node.cluster.membership.link_health import CHECK_TIMEOUT_S, SILENT_S, LinkHealth
from node.core.ingress.public_address.eligibility import Rank, candidates
from node.core.state.observed_state import ObservedTable
from node.core.state.sick_nodes import sick_nodes
from orca.model.failover.reports import CopyReport, PoolReport
from orca.model.nodes.facts import IngressFacts
from orca.model.spec.service import RuntimeKind
from simulations.control_plane import ControlPlane, facts_of
from simulations.world import World


def cluster(names="abc", full="", **failed_links):
    return {
        name: replace(
            facts_of(name), failed_links=tuple(failed_links.get(name, "")), disk_problem="full" * (name in full)
        )
        for name in names
    }


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        pytest.param(cluster(), "", id="healthy"),
        pytest.param(cluster(a="c", b="c"), "c", id="its own report does not arrive"),
        pytest.param(cluster(c="ab"), "c", id="it blames the others"),
        pytest.param(cluster(a="bc", b="c"), "", id="every link fails"),
        pytest.param(cluster("ab", a="b"), "", id="two nodes"),
        pytest.param(cluster(a="z", b="z"), "", id="a dead peer"),
        pytest.param(cluster("abcde", d="abc", e="abc"), "de", id="a rack"),
        pytest.param(cluster(full="b"), "b", id="one full disk"),
        pytest.param(cluster(full="ab"), "", id="most disks full"),
        pytest.param(cluster(full="abc", c="ab"), "c", id="cut off among full disks"),
        pytest.param(cluster("a", full="a"), "", id="a lone node"),
    ],
)
def test_only_a_minority_is_given_up(nodes, expected):
    assert sorted(sick_nodes(nodes)) == list(expected)


@pytest.mark.parametrize(("owner", "other"), ["ab", "ba"])
def test_one_failed_link_costs_the_end_that_owns_nothing(owner, other):
    nodes = cluster(a="b")
    nodes[owner] = replace(nodes[owner], pool=PoolReport(copies={"shop": CopyReport(group="g", following=("c",))}))
    assert list(sick_nodes(nodes)) == [other]


def test_sick_node_loses_its_work_and_the_public_address_until_its_links_work():
    state = ControlPlane(World(1), 3).state
    table = ObservedTable(lambda: 100_000)
    healthy = {node: replace(facts_of(node), ingress=IngressFacts()) for node in state.nodes}
    for node, facts in healthy.items():
        table.put_node(replace(facts, failed_links=() if node == "n3" else ("n3",)))

    assert [node for node, facts in table.nodes.items() if not facts.accepts_work] == ["n3"]
    assert table.view().runtime_outages == {("n3", kind): 88_000 for kind in RuntimeKind}
    assert candidates(state, table.nodes)["n3"].rank is Rank.IMPAIRED

    for facts in healthy.values():
        table.put_node(facts)
    assert table.nodes == healthy
    assert not table.view().runtime_outages


def test_link_is_reported_only_while_it_has_failed_for_long():
    health = LinkHealth("a")
    assert not health.due(cluster(), {}, 0)

    health.record(health.due(cluster(), {"b": 0, "c": 0}, 0), frozenset(), 5)
    assert not health.failed
    health.record(health.due(cluster(), {}, 7), frozenset(), 12)
    assert (health.failed, health.cut_off_s(3, 30)) == (("b", "c"), 30)

    health.record(health.due(cluster(), {}, 30), frozenset("b"), 30)
    assert (health.failed, health.cut_off_s(3, 30)) == (("b", "c"), 0), "a starved node passes one check now and then"
    health.record(health.due(cluster(), {}, 32), frozenset("b"), 32)
    assert health.failed == ("c",)

    health.record(health.due(cluster("ab"), {}, 34), frozenset(), 34)
    assert health.failed == ("c",)
    health.record(health.due(cluster("ab"), {}, 60), frozenset(), 60)
    assert not health.failed, "a node that is gone for long starts afresh when it returns"


def test_link_to_a_node_that_comes_and_goes_fails_although_no_stay_is_long():
    health = LinkHealth("a")
    for now in range(0, 24, 2):
        alive = cluster("abc" if now % 6 == 0 else "ab")
        health.record(health.due(alive, {}, now), frozenset("b"), now)
    assert health.failed == ("c",)


def test_silence_from_before_a_return_does_not_count():
    health = LinkHealth("a")
    health.due(cluster(), {}, 0)
    health.due(cluster("ab"), {}, 2)
    health.record(health.due(cluster(), {"c": SILENT_S}, 60), frozenset(), 60 + CHECK_TIMEOUT_S)
    assert not health.failed


class Observer:
    """The table of a node, whose clock the test sets."""

    def __init__(self):
        self.now_ms = 100_000
        self.table = ObservedTable(lambda: self.now_ms)
        self.hear("abc")

    def hear(self, names, **failed_links):
        for name in names:
            self.table.put_node(cluster(**failed_links)[name])

    @property
    def sick_since(self):
        return {node: since_ms for (node, _), since_ms in self.table.view().runtime_outages.items()}


@pytest.mark.parametrize("lost", ["c", "ab"], ids=["seen by the majority", "seen by itself"])
def test_node_that_returns_from_a_partition_is_not_sick_for_what_it_reported_there(lost):
    observer = Observer()
    for node in lost:
        observer.table.drop_node(node)
    observer.now_ms += 15_000
    observer.hear("cab", c="ab")
    assert not observer.sick_since


@pytest.mark.parametrize(("stays_s", "absent_s"), [((4,), 0), ((4, 4), 18), ((4, 4, 4), 27), ((4, 15, 4), 0)], ids=str)
def test_node_with_two_short_stays_counts_as_absent_since_before_them(stays_s, absent_s):
    observer = Observer()
    observer.table.drop_node("c")
    for stay_s in stays_s:
        observer.now_ms += 5_000
        observer.hear("c")
        observer.now_ms += stay_s * 1000
        observer.table.drop_node("c")
    assert observer.table.departed == {"c": observer.now_ms - absent_s * 1000}


def test_node_that_comes_and_goes_is_blamed_for_a_link_and_stays_sick_since_the_first_time():
    observer = Observer()
    for _ in range(3):
        observer.table.drop_node("c")
        observer.now_ms += 3_000
        observer.hear("ca", a="c")
        assert observer.sick_since == {"c": 91_000}


def test_third_node_checks_both_ends_but_not_everyone_whom_a_sick_node_blames():
    assert list(LinkHealth("a").due(cluster("abcde", b="c"), {}, 0)) == ["b", "c"]
    nodes = cluster("abcde", b="acde")
    nodes["b"] = replace(nodes["b"], accepts_work=False)
    assert list(LinkHealth("a").due(nodes, {}, 0)) == ["b"]


def test_link_to_a_node_that_peers_cannot_dial_does_not_cost_the_other_end():
    nodes = cluster(a="b")
    nodes["b"] = replace(nodes["b"], accepts_work=False)
    assert list(sick_nodes(nodes)) == ["b"]
