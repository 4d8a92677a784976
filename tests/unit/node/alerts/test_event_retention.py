"""Retained events fire the same alerts as the full history."""

import random

import pytest

from node.alerts.event_retention import RetainedEvents
from node.monitoring.event_log_reader import subject_exists
from orca.model.alerts.views import AlertRule, AlertState
from orca.model.ids import ServiceId
from tests.support.node.scheduling import Admitted
from tests.unit.node.alerts.test_rule_engine import N1, N2, History, K

ALLOCATION_KINDS = (K.ALLOCATION_UNHEALTHY, K.ALLOCATION_READY, K.ALLOCATION_START_FAILED, K.ALLOCATION_FAILED)


def kept(history: History, bytes_max: int = 2**20) -> History:
    """What the nodes keep, each of its own events."""
    found = History()
    for node in (N1, N2):
        standing = RetainedEvents(bytes_max)
        standing.take(one for one in history.events if one.node == node)
        found.events += standing.events
    return found


def firing(history: History, now_s: float) -> set[AlertRule]:
    return {rule for rule, one in history.at(now_s).items() if one.state is AlertState.FIRING}


@pytest.mark.parametrize("seed", range(20))
def test_same_alerts_fire_also_after_a_restart(seed: int) -> None:
    rng, history = random.Random(seed), History()
    for at_s in range(0, 8_000, 20):
        match rng.randrange(6):
            case 0:
                history.member(at_s, rng.choice((K.MEMBER_FAILED, K.MEMBER_JOINED)), rng.choice((N1, N2)))
            case 1:
                history.tell(at_s, rng.choice((K.ROLLOUT_FAILED, K.ROLLOUT_FAILED, K.ROLLOUT_COMPLETED)))
            case 2:
                history.tell(at_s, rng.choice((K.RUNTIME_UP, K.RUNTIME_DOWN)), service=None)
            case 3:
                history.crash(at_s, why=rng.choice(("", "", "", "out of memory")))
            case _:
                history.tell(at_s, rng.choice(ALLOCATION_KINDS), allocation=rng.choice("abc"))
    assert firing(kept(kept(history)), 8_000) == firing(kept(history), 8_000) == firing(history, 8_000)


def test_flood_of_one_rule_is_bounded_and_leaves_the_others_be() -> None:
    history = History()
    history.member(0, K.MEMBER_FAILED)
    for number in range(1_000):
        history.tell(1, K.ROLLOUT_FAILED, service=ServiceId(f"default/s{number}"))
    little = kept(history, 20_000)
    assert len(little.events) < 100
    assert firing(little, 2) == {AlertRule.NODE_FAILED, AlertRule.ROLLOUT_FAILED}


def test_event_retracted_by_another_node_does_not_return() -> None:
    history = History()
    history.tell(0, K.CERTIFICATE_REFUSED, "a.example: no")
    history.tell(1, K.CERTIFICATE_ISSUED, "a.example: yes", node=N2)
    assert firing(kept(history), 2) == set()


def test_long_incident_keeps_its_start_and_a_crash_loop_its_causes() -> None:
    history = History()
    for at_s in range(0, 6_000, 60):
        history.tell(at_s, K.ALLOCATION_START_FAILED, allocation="b")
        history.crash(at_s, code=127)
    whole, part = history.at(6_000), kept(history).at(6_000)
    assert part[AlertRule.START_FAILED].since_ms == whole[AlertRule.START_FAILED].since_ms
    assert part[AlertRule.CRASH_LOOP].causes == whole[AlertRule.CRASH_LOOP].causes


def test_no_events_are_retained_for_a_removed_service() -> None:
    history = History()
    history.tell(0, K.ROLLOUT_FAILED)
    history.member(0, K.MEMBER_FAILED)
    assert [subject_exists(Admitted().state, one) for one in history.events] == [False, True]
