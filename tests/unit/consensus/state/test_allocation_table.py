"""The allocation table keeps its per-service and per-node indexes consistent."""

from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.state.cluster import ClusterState
from consensus.state.tables.allocations import AllocationTable
from orca.model.ids import AllocationId, NodeId, ServiceId, SpecRevision
from orca.model.replicas.allocation import Allocation, DesiredStatus


def make(name: str, service: str = "default/web", node: str = "a", **fields: Any) -> Allocation:
    return Allocation(
        id=AllocationId(name),
        service=ServiceId(service),
        revision=SpecRevision(1),
        template="t",
        slot=0,
        node=NodeId(node),
        **fields,
    )


NAMES = st.sampled_from("uvwxyz")
PUTS = st.tuples(NAMES, st.sampled_from(["p/a", "p/b"]), st.sampled_from("nm"))


@given(st.lists(PUTS | NAMES))
def test_indexes_match_the_table_content(steps: list[Any]) -> None:
    table = AllocationTable()
    for step in steps:
        if isinstance(step, tuple):
            table[AllocationId(step[0])] = make(*step)
        else:
            table.pop(AllocationId(step), None)
        table.check_invariants()
    for service in ("p/a", "p/b"):
        expected = {name for name, one in table.items() if one.service == service}
        assert set(table.of_service(ServiceId(service))) == expected
    table.clear()
    assert not list(table.services())


def test_service_version_changes_only_with_its_own_allocations() -> None:
    table = AllocationTable({AllocationId("u"): make("u")})
    web, api = ServiceId("default/web"), ServiceId("default/api")
    first = table.version_of(web)
    table[AllocationId("v")] = make("v", "default/api")
    assert table.version_of(web) == first
    table[AllocationId("u")] = make("u", desired=DesiredStatus.STOPPED)
    second = table.version_of(web)
    assert second != first
    del table[AllocationId("u")]
    assert (table.version_of(web), table.version_of(api) != 0) == (0, True)
    table[AllocationId("u")] = make("u")
    assert table.version_of(web) not in {0, first, second}


def test_loaded_state_has_the_table_and_frozen_state_is_unaffected() -> None:
    state = ClusterState(allocations={AllocationId("u"): make("u")})
    frozen = state.freeze()
    state.allocations[AllocationId("v")] = make("v")
    assert list(frozen.allocations) == ["u"]
    assert [one.id for one in state.allocations_of(ServiceId("default/web"))] == ["u", "v"]
    again = msgspec.msgpack.decode(msgspec.msgpack.encode(state), type=ClusterState)
    assert list(again.allocation_table.of_node(NodeId("a"))) == ["u", "v"]


def test_mutations_that_bypass_the_table_are_rejected() -> None:
    with pytest.raises(AssertionError, match="one item at a time"):
        AllocationTable().update({AllocationId("u"): make("u")})
