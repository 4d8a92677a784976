"""The events about a replicated database on the simulator's hosts."""

from consensus.state.commands.postgres import SwitchPrimary
from node.app_data.postgres.events import DatabaseEvents
from orca.model.events import EventKind
from simulations.postgres.host import SERVICE
from tests.support.postgres_site import Site


def record(site, events, seconds, *, is_leader=True):
    drafts = []
    for _ in range(seconds * 4):
        site.wait(0.25)
        drafts += events.step(site.state, {SERVICE: site.reports()}, site.world.now, is_leader=is_leader)
    return {draft.kind: draft.message for draft in drafts}


def test_change_of_primary_says_whether_it_was_planned_and_why_not():
    site, events = Site(3), DatabaseEvents()
    assert not record(site, events, 60)
    site.command(SwitchPrimary, service=SERVICE, node=site.standbys[0])
    assert record(site, events, 60).keys() == {EventKind.DATABASE_SWITCHED_OVER}
    host = site.hosts[site.group.primary]
    host.troubles.is_full = True
    found = record(site, events, 90)
    assert found[EventKind.DATABASE_FAILED_OVER].endswith(f"from {host.node} to {site.group.primary}: its disk is full")
    assert f"the standby on {host.node}: its disk is full" in found[EventKind.DATABASE_DEGRADED]
    host.troubles.is_full = False
    assert record(site, events, 30).keys() == {EventKind.DATABASE_PROTECTED}


def test_database_without_writes_is_down_and_one_that_orca_cannot_see_is_not():
    site, events = Site(3), DatabaseEvents()
    troubles = site.hosts[site.group.primary].troubles
    troubles.rejects_orca = True
    assert record(site, events, 90).keys() == {EventKind.DATABASE_UNMONITORED}
    troubles.rejects_orca = False
    assert record(site, events, 10).keys() == {EventKind.DATABASE_MONITORED}
    site.power_off(*site.standbys)
    assert "writes wait" in record(site, events, 60)[EventKind.DATABASE_DOWN]


def test_new_leader_ends_what_an_earlier_one_reported():
    site, events = Site(3), DatabaseEvents()
    site.power_off(*(standbys := site.standbys))
    assert not record(site, events, 60, is_leader=False)
    for node in standbys:
        site.hosts[node].has_power = True
    assert EventKind.DATABASE_UP in record(site, events, 90)
