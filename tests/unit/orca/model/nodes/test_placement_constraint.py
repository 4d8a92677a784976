"""Parsing and evaluation of placement constraints."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orca.model.nodes.placement_constraint import attribute_of, parse_constraint
from tests.support.consensus.scheduler.fake_world import make_node

NODE = make_node("web-1", cpu=8000, labels={"disk": "ssd", "zone": "b", "kernel": "6.10", "name": "mine"})


@pytest.mark.parametrize(
    ("text", "holds"),
    [
        ("disk == ssd", True),
        ("disk==hdd", False),
        ("disk != hdd", True),
        ("rack != r1", True),
        ("rack == r1", False),
        ("zone in (a, b)", True),
        ("zone not in (a,b)", False),
        ("rack not in (a)", True),
        ("name ~ web-*", True),
        ("name ~ web-?", True),
        ("name !~ db-*", True),
        ("name ~ web-[1]", False),
        ("kernel >= 6.9", True),
        ("kernel < 6.9", False),
        ("kernel <= 6.10.0", True),
        ("rack > 1", False),
        ("disk > 1", False),
        ("cores >= 8", True),
        ("cores > 8", False),
        ("arch == x86_64", True),
        ("arch == amd64", True),
        ("node.platform.arch != aarch64", True),
        ("node.hostname == web-1", True),
        ("node.labels.name == mine", True),
        ("disk", True),
        ("!disk", False),
        ("!rack", True),
        ('disk == "ssd"', True),
    ],
)
def test_constraint_expression_evaluates_correctly(text: str, holds: bool) -> None:
    constraint = parse_constraint(text)
    assert constraint.holds_for(attribute_of(NODE, NODE.labels, constraint.attribute)) is holds


@pytest.mark.parametrize(
    "text", ["", "disk = ssd", "a == b c", "node.ip == 1", "zone in ()", "cores > many", "a" * 501]
)
def test_invalid_expression_is_rejected_with_the_reason(text: str) -> None:
    with pytest.raises(ValueError, match=r"invalid node expression|the limit is|unknown attribute|requires a number"):
        parse_constraint(text)


@given(st.text(max_size=40))
def test_any_text_is_an_expression_or_a_value_error(text: str) -> None:
    try:
        constraint = parse_constraint(text)
    except ValueError:
        return
    assert constraint.holds_for(None) in {True, False}
    assert constraint.holds_for("x") in {True, False}
