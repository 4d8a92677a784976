"""Custom alert rules in the cluster state: replace all, or remove one."""

import math
from typing import Any

import pytest

from consensus.state.commands import PutCustomRules, RemoveCustomRules
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from orca.model.alerts.custom_rules import RULES_MAX, OwnRule
from tests.support.consensus.desired_state import Cluster


def rule(name: str = "busy", **fields: Any) -> OwnRule:
    return OwnRule(**{"name": name, "metric": "cpu_milli", "limit": 900.0, "clear": 800.0, **fields})


class Ruled(Cluster):
    """A cluster with rules."""

    def put_rules(self, *rules: OwnRule) -> str:
        return self.apply(PutCustomRules(rules=rules, **self._stamp())).error

    def remove_rules(self, *names: str) -> str:
        return self.apply(RemoveCustomRules(names=names, **self._stamp())).error


def test_rules_are_replaced_all_together_and_survive_a_snapshot() -> None:
    cluster = Ruled()
    assert not cluster.put_rules(rule("busy"), rule("hot"))
    assert not cluster.put_rules(rule("busy", limit=950.0), rule("cold"))
    assert {name: one.limit for name, one in cluster.state.own_rules.items()} == {"busy": 950.0, "cold": 900.0}
    assert decode_snapshot(encode_snapshot(cluster.state)).own_rules == cluster.state.own_rules
    assert not cluster.remove_rules("cold")
    assert cluster.remove_rules("cold") == "not_found"
    assert list(cluster.state.own_rules) == ["busy"]
    cluster.state.check_invariants()


@pytest.mark.parametrize(
    "rules",
    [
        (rule(), rule()),
        (rule("Not A Name"),),
        (rule(limit=math.inf),),
        (rule(clear=math.nan),),
        (rule(clear=901.0),),
        (rule(hold_s=-1.0),),
        (rule(message="x" * 201),),
        (rule(message="\x1b[2J"),),
        tuple(rule(f"r{number}") for number in range(RULES_MAX + 1)),
    ],
)
def test_invalid_rules_are_rejected_and_change_nothing(rules: tuple[OwnRule, ...]) -> None:
    cluster = Ruled()
    assert not cluster.put_rules(rule("kept"))
    assert cluster.put_rules(*rules) == "invalid_request"
    assert list(cluster.state.own_rules) == ["kept"]
