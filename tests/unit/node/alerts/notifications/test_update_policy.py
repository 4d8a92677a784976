"""A channel hears of each incident once, and again only if there is something new."""

from msgspec.structs import replace

from node.alerts.notifications.update_policy import GROUP_WAIT_MS, SPREAD_MS, ChannelKnowledge
from orca.model.alerts.views import AlertRule, CauseKind
from tests.unit.node.alerts.diagnosis.test_history import diagnosed
from tests.unit.node.alerts.diagnosis.test_root_cause import LOOP

VAGUE, CLEAR = diagnosed("errors", CauseKind.OTHER), diagnosed("rejected", CauseKind.AUTHENTICATION)
HOST = diagnosed("down", CauseKind.NODE_DOWN, id="node-failed:n", service=None, root_node="n", stands_for=(VAGUE.id,))


def told_of(alert):
    known = ChannelKnowledge()
    known.delivered([alert], 0)
    known.observe([alert], {alert.id: alert.severity}, 0)
    return known


def test_only_a_possible_symptom_waits_for_its_cause():
    cases = ((VAGUE, 0), (VAGUE, GROUP_WAIT_MS), (CLEAR, 0))
    assert [ChannelKnowledge().is_withheld(one, {}, at_ms) for one, at_ms in cases] == [True, False, False]


def test_newly_known_cause_is_sent_once():
    known = told_of(VAGUE)
    assert [known.has_update(one) for one in (VAGUE, CLEAR)] == [False, True]
    known.delivered([CLEAR], 1)
    assert not any(map(known.has_update, (VAGUE, CLEAR, diagnosed("slow", CauseKind.TIMEOUT))))


def test_symptom_that_outlasts_its_incident_is_sent_only_if_it_persists_or_has_another_cause():
    known = told_of(HOST)
    known.observe([VAGUE], {}, 60_000)
    cases = ((VAGUE, 60_000), (VAGUE, SPREAD_MS), (CLEAR, 60_000))
    assert [known.is_withheld(one, {}, at_ms) for one, at_ms in cases] == [True, False, False]


def test_service_that_an_old_incident_breaks_later_is_an_update():
    for at_ms, is_news in ((30_000, False), (SPREAD_MS, True)):
        known, wider = told_of(HOST), replace(HOST, affected=("default/blog",))
        known.observe([wider], {HOST.id: HOST.severity}, at_ms)
        assert known.has_update(wider) is is_news


def test_further_symptom_of_the_same_cause_is_not_sent():
    loop = replace(CLEAR, id="crash-loop:default/api", rule=LOOP, stands_for=(CLEAR.id,))
    assert [told_of(one).is_withheld(loop, {one.id: one.severity}, 60_000) for one in (CLEAR, VAGUE)] == [True, False]


def test_failure_that_remains_after_its_host_is_back_is_sent():
    killed = diagnosed("was down", CauseKind.ENGINE_DOWN, rule=AlertRule.COPY_FAILED, root_node="n", is_recovering=True)
    known = ChannelKnowledge()
    for at_ms, is_withheld in ((60_000, True), (60_000 + SPREAD_MS, False)):
        known.observe([killed], {}, at_ms)
        assert known.is_withheld(killed, {}, at_ms) is is_withheld


def test_further_symptom_does_not_prolong_the_wait():
    known, first = ChannelKnowledge(), diagnosed("down", CauseKind.ENGINE_DOWN, root_node="n")
    second = replace(first, id="unhealthy:default/db", since_ms=GROUP_WAIT_MS - 1, stands_for=(first.id,))
    for one in (first, second):
        known.observe([one], {}, one.since_ms)
        assert known.is_withheld(one, {}, one.since_ms)
    assert not known.is_withheld(second, {}, GROUP_WAIT_MS)
