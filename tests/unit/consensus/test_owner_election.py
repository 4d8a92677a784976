"""The election of the next owner of replicated data, here with snapshot numbers as positions."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.owner_election import FinalReport, Winner, elect_owner

GUARANTORS = {"copy-a": "a", "copy-b": "b"}
VERSION = 7


def reports(**positions):
    return {node: FinalReport(f"copy-{node}", VERSION, position) for node, position in positions.items()}


@given(st.integers(0, 3), st.integers(0, 3), st.sampled_from([None, "a", "b"]), st.sets(st.sampled_from("ab")))
def test_no_preference_outweighs_a_higher_position(a, b, preferred, unfit):
    found = reports(a=a, b=b)
    winner = elect_owner(GUARANTORS, VERSION, found, oldest=0, preferred=preferred, unfit=unfit)
    assert found[winner.node].position == max(a, b)
    assert {winner.data_id: winner.node, **winner.standbys} == GUARANTORS


@pytest.mark.parametrize(
    "other",
    [{}, {"b": FinalReport("copy-b", VERSION - 1, 9)}, {"b": FinalReport("replaced", VERSION, 9)}],
    ids=["silent", "earlier election", "another copy"],
)
def test_nobody_wins_until_every_guarantor_has_reported(other):
    assert elect_owner(GUARANTORS, VERSION, reports(a=5) | other, oldest=0) is None


def test_nobody_wins_without_guarantors_or_with_copies_from_before_the_last_owner():
    assert elect_owner({}, VERSION, reports(a=5), oldest=0) is None
    assert elect_owner(GUARANTORS, VERSION, reports(a=5, b=4), oldest=6) is None


def test_ties_go_to_the_preferred_and_then_to_a_fit_guarantor_but_never_to_another_node():
    found = reports(a=5, b=5, c=9)
    expected = Winner("copy-b", "b", {"copy-a": "a"})
    assert elect_owner(GUARANTORS, VERSION, found, oldest=0, preferred="b", unfit={"b"}) == expected
    assert elect_owner(GUARANTORS, VERSION, found, oldest=0, preferred="c", unfit={"a"}) == expected


def test_load_decides_only_between_equal_and_equally_fit_guarantors():
    def winner(found, **preferences):
        return elect_owner(GUARANTORS, VERSION, found, oldest=0, loads={"a": 3}, **preferences).node

    assert winner(reports(a=5, b=5)) == "b"
    assert winner(reports(a=6, b=5)) == winner(reports(a=5, b=5), unfit={"b"}) == "a"
