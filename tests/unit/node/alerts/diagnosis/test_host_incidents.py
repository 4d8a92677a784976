"""The fault of a host explains the services that it breaks, and no others."""

import pytest
from msgspec.structs import replace

from node.alerts.diagnosis.headline import alert_headline
from node.alerts.diagnosis.host_faults import HostFault, HostState, host_faults, specific_cause
from node.alerts.diagnosis.host_incidents import merge_by_host
from node.alerts.diagnosis.incident_grouping import absorbing, merge_by_root
from node.alerts.diagnosis.root_cause import diagnose
from node.alerts.rule_engine import evaluate
from node.core.alerts.open_alerts import with_alerts
from orca.model.alerts.views import AlertDeed, CauseKind, SilenceView
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.spec.service import RestartPolicy, RestartSpec
from tests.unit.node.alerts.diagnosis.test_root_cause import (
    BAD_CONFIG,
    LOOP,
    REFUSED,
    SURGE,
    alert,
    api,
    project_of,
    service,
    stopped,
)

K = CauseKind
HOSTS = {name: HostState(node=name, name=name, is_voter=True, tunnel_port=6882) for name in "nmo"}
DB_REFUSED = REFUSED.format("db", 5432)


def on(node, seen, **changes):
    return replace(seen, nodes=frozenset({node}), **changes)


def fault(kind, since_ms=0, **rest):
    return HostFault(kind=kind, host=HOSTS["n"], since_ms=since_ms, **rest)


def blamed(found, *services):
    return diagnose(services[0].spec.id, project_of(*services, faults=(found,))).fault == found


def event(kind, subject="", *, node="o", at_ms=0, **rest):
    return NodeEvent(sequence=at_ms, at_ms=at_ms, node=node, kind=kind, message="text", subject=subject, **rest)


def incidents(events, *services, now_ms=60_000):
    alerts = [*evaluate(events, now_ms, {one: one for one in HOSTS}, frozenset(HOSTS))]
    alerts += [alert(one.rule, one.name) for one in services if one.rule]
    faults = host_faults(alerts, events, tuple(HOSTS.values()))
    project = project_of(*services, faults=faults)
    found = {one.service: diagnose(one.service, project) for one in alerts if one.service}
    by_alert = {one.id: found[one.service] for one in alerts if one.service}
    return merge_by_host(merge_by_root(alerts, found), by_alert, faults, {}, now_ms)


def test_lost_host_is_one_alert_with_its_services_and_an_unrelated_failure_stays():
    blog = on("m", service("blog", 80, "ModuleNotFoundError: No module named 'x'", rule=SURGE))
    risk = event(EventKind.FIGURE_EXCEEDED, figure="voters_to_spare", at_ms=150_000)
    services = (on("m", api(DB_REFUSED)), on("n", service("db", 5432, ready=0)), blog)
    lost, other = incidents([event(EventKind.MEMBER_FAILED, "n"), risk], *services, now_ms=200_000)
    assert (lost.id, lost.root_node, other.root_service) == ("node-failed:n", "n", "default/blog")
    assert lost.stands_for == ("error-surge:default/api", "quorum-at-risk:cluster")
    assert "Node n is unreachable. api and db have failed too." in alert_headline(lost, None).text


def test_exit_that_a_stopped_engine_caused_is_not_the_fault_of_the_program():
    assert blamed(fault(K.ENGINE_DOWN), on("m", api(DB_REFUSED)), on("n", service("db", 5432, rule=LOOP)))


def test_service_that_failed_before_the_host_or_fails_elsewhere_keeps_its_own_cause():
    db = on("n", service("db", 5432, BAD_CONFIG, rule=LOOP))
    assert not blamed(fault(K.ENGINE_DOWN, since_ms=600_000), db)
    assert not blamed(fault(K.NODE_DOWN), replace(db, failures=(replace(db.failures[0], node="m"),)))


@pytest.mark.parametrize(("logged_ms", "is_blamed"), [(55_000, True), (120_000, False)])
def test_host_that_is_back_explains_only_errors_that_have_stopped(logged_ms, is_blamed):
    client = on("m", api(DB_REFUSED), logged_ms=logged_ms, now_ms=125_000)
    assert blamed(fault(K.NODE_DOWN, until_ms=50_000), client, on("n", service("db", 5432))) is is_blamed


@pytest.mark.parametrize(("node", "is_blamed"), [("n", True), ("o", False)])
def test_full_disk_explains_only_the_services_on_it(node, is_blamed):
    client = on("m", api("psycopg2.errors.DiskFull: No space left on device"))
    assert blamed(fault(K.DISK_FULL), client, on(node, service("db", 5432))) is is_blamed


@pytest.mark.parametrize(
    ("line", "node", "since_ms", "is_blamed"),
    [
        ("TimeoutError: timed out", "n", 5000, True),
        ("TimeoutError: timed out", "o", 5000, False),
        ("TimeoutError: timed out", "n", 86_400_000, False),
        ("TypeError: not iterable", "n", 5000, False),
    ],
)
def test_blocked_tunnel_explains_only_new_connection_errors_across_it(line, node, since_ms, is_blamed):
    blocked = fault(K.NETWORK_BLOCKED, peers=(HOSTS["m"], HOSTS["o"]))
    assert blamed(blocked, on("m", api(line), since_ms=since_ms), on(node, service("db", 5432))) is is_blamed


def test_node_that_all_blocked_tunnels_share_is_the_root_until_the_last_recovers():
    events = [event(EventKind.FIGURE_EXCEEDED, b, node=a, figure="tunnel_down") for a, b in ("nm", "mn", "no", "on")]
    for recovered in list(events):
        (found,) = incidents(events)
        assert (found.root_node, found.causes[0].cause) == ("n", "a firewall blocks UDP port 6882 between n and m, o")
        events.append(replace(recovered, kind=EventKind.FIGURE_SETTLED, at_ms=5))
    assert incidents(events)[0].resolved_at_ms == 5


def test_path_that_loses_large_packets_does_not_hide_a_blocked_tunnel():
    events = [event(EventKind.FIGURE_EXCEEDED, "n", node=one, figure="tunnel_undersized") for one in "mo"]
    assert "between n and m, o has a smaller MTU" in incidents(events)[0].causes[0].cause
    events.append(event(EventKind.FIGURE_EXCEEDED, "o", node="m", figure="tunnel_down"))
    assert "a firewall blocks UDP port 6882 between o and m" in incidents(events)[0].causes[0].cause
    events.append(replace(events[-1], kind=EventKind.FIGURE_SETTLED, at_ms=5))
    (found,) = incidents(events)
    assert (found.root_node, found.resolved_at_ms) == ("n", None)


def test_responding_tunnel_tells_a_dead_daemon_from_a_dead_host():
    daemon = replace(fault(K.NODE_DOWN), host=replace(HOSTS["n"], has_tunnel=True))
    assert "while the host is up" in specific_cause(daemon, 15_000).cause
    assert [specific_cause(daemon, 1000), specific_cause(fault(K.NODE_DOWN), 15_000)] == [None, None]


def test_lost_quorum_names_the_voters():
    lost = event(EventKind.FIGURE_EXCEEDED, figure="voters_to_spare", severity=Severity.ERROR)
    (found,) = incidents([lost, *(event(EventKind.MEMBER_FAILED, one) for one in "nm")])
    assert "because the voters m and n are unreachable" in alert_headline(found, None).text


def test_status_names_no_service_of_another_project_to_a_limited_reader():
    shared = replace(alert(LOOP, "db"), facts=("db breaks other/api",), affected=("other/api",))
    views = (service("db", 5432).view,)
    assert with_alerts(views, (shared,))[0].diagnosis == "db breaks other/api"
    (limited,) = with_alerts(views, (shared,), ("default",))
    assert (limited.degraded, limited.alert) == (True, shared.id)
    assert "other/" not in str(limited)


def test_compose_service_without_a_restart_policy_is_down_like_any_other():
    db = on("n", service("db", 5432, ready=0, restart=RestartSpec(policy=RestartPolicy.NEVER, may_finish=True)))
    assert blamed(fault(K.NODE_DOWN), db)
    finished = replace(db, view=replace(db.view, is_job=True, ready=1))
    assert "db has exited" in diagnose("default/api", project_of(api(DB_REFUSED), finished)).causes[0].cause


SILENCE = SilenceView(id="s", by="ann", since_ms=0, ends_at_ms=9, reason="")


def test_silence_of_one_victim_does_not_cover_another():
    project = project_of(api(DB_REFUSED), service("blog", 80, DB_REFUSED, rule=SURGE), stopped(service("db", 5432)))
    alerts = [replace(alert(SURGE, "api"), silence=SILENCE), alert(SURGE, "blog", 5)]
    (found,) = merge_by_root(alerts, {one.service: diagnose(one.service, project) for one in alerts})
    assert found.silence is None


def test_muted_warning_does_not_cover_a_later_outage():
    warning = replace(alert(SURGE, "db"), severity=Severity.WARNING, acknowledged=AlertDeed(by="ann", at_ms=5))
    later = absorbing(replace(warning, silence=replace(SILENCE, rule=SURGE.value)), alert(LOOP, "api", 6))
    assert (later.acknowledged, later.silence) == (None, None)
    known = absorbing(replace(warning, silence=SILENCE), alert(LOOP, "api", 4))
    assert (known.acknowledged, known.silence) == (warning.acknowledged, SILENCE)


def test_wrong_host_names_no_service_of_another_project():
    project = project_of(api(REFUSED.format("localhost", 5432)), service("ledger", 5432, project="other"))
    found = diagnose("default/api", project)
    assert found.root == "default/api"
    assert "ledger" not in str(found)
