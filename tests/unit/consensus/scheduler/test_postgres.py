"""What a replicated database does in specific situations, on the simulator's hosts, which check every commit."""

import pytest
from msgspec.structs import replace

from consensus.postgres.group import GroupPhase
from consensus.state.commands import (
    CordonNode,
    RemoveNode,
    RemoveService,
    Reservation,
    ReserveVolumes,
    StartService,
    StopService,
)
from consensus.state.commands.postgres import ResetReplication, SwitchPrimary
from consensus.state.commands.volume_transfers import RemoveVolume
from consensus.state.queries.volumes.groups import owners
from orca.model.nodes.facts import NodeAddresses
from orca.model.postgres import PostgresSpec, Priority
from simulations.postgres.host import BROKEN, SERVICE
from tests.support.consensus.desired_state import template
from tests.support.postgres_site import Site, database

VOLUME = "default/data"


def test_failover_waits_for_a_standby_that_may_have_the_last_commit_and_names_it():
    site = Site(5)
    primary, absent = site.group.primary, site.standbys[0]
    site.power_off(primary, absent)
    assert not site.accepts_writes(after_s=600)
    assert f"that on {absent}" in site.problem
    site.hosts[absent].has_power = True
    assert site.accepts_writes()


def test_forced_promotion_builds_a_new_group_and_sets_the_other_copies_aside():
    site = Site(5)
    gone, survivor = (site.group.primary, site.standbys[0]), site.standbys[1]
    site.power_off(*gone)
    site.wait(30)
    site.acknowledged = list(site.hosts[survivor].data.wal)
    assert not site.command(ResetReplication, service=SERVICE, node=survivor)
    assert site.accepts_writes()
    assert site.group.primary == survivor
    assert {(one.node, one.action.value) for one in site.state.leftovers.values()} == {(n, "set-aside") for n in gone}


def test_two_nodes_on_one_host_never_both_get_a_copy():
    site = Site(3, standbys=1)
    (spare,) = site.hosts.keys() - site.group.members.keys()
    for port, node in enumerate((site.group.primary, spare), 6881):
        site.state.nodes[node] = replace(site.state.nodes[node], addresses=NodeAddresses(mesh=f"192.0.2.1:{port}"))
    site.deploy(database(postgres=PostgresSpec(standbys=2)))
    assert site.accepts_writes()
    assert spare not in site.group.members


def test_lost_standby_is_rebuilt_elsewhere_only_after_the_wait():
    site = Site(4, rebuild_after_s=100)
    site.power_off(lost := site.standbys[0])
    assert site.accepts_writes(after_s=80)
    assert lost in site.group.members
    site.wait(60)
    assert owners(site.state.volumes[VOLUME]) == sorted(site.hosts.keys() - {lost})
    assert len(site.group.synchronous) == 2


@pytest.mark.parametrize("prefer", Priority)
def test_writes_without_a_standby_follow_the_preference_and_are_never_lost(prefer):
    site = Site(3, prefer=prefer, standbys=1)
    site.broken_links = {frozenset((site.group.primary, site.standbys[0]))}
    assert site.accepts_writes() is (prefer is Priority.AVAILABILITY)
    site.power_off(site.group.primary)
    assert site.accepts_writes() is (prefer is Priority.DURABILITY)


def test_primary_that_no_standby_can_reach_is_replaced():
    site = Site(3)
    first = site.group.primary
    site.broken_links = {frozenset((first, standby)) for standby in site.standbys}
    assert site.accepts_writes(after_s=20)
    assert site.group.primary != first


@pytest.mark.parametrize("trouble", ["is_hung", "is_full"])
def test_primary_on_which_no_client_can_commit_is_replaced_and_rejoins(trouble):
    site = Site(3)
    first = site.hosts[site.group.primary]
    setattr(first.troubles, trouble, True)
    assert site.accepts_writes(after_s=22)
    assert site.group.primary != first.node
    setattr(first.troubles, trouble, False)
    site.wait(30)
    assert len(site.group.synchronous) == 2


def test_hung_primary_is_replaced_although_its_daemon_hangs_too():
    site = Site(3)
    first = site.hosts[site.group.primary]
    first.troubles.is_hung, first.has_daemon = True, False
    assert site.accepts_writes(after_s=30)
    assert site.group.primary != first.node


def test_only_standby_is_rebuilt_elsewhere_if_its_disk_hangs():
    site = Site(3, standbys=1)
    site.hosts[hung := site.standbys[0]].troubles.is_hung = True
    assert site.accepts_writes(after_s=30)
    assert hung not in site.group.synchronous.values()


def test_primary_stays_if_every_disk_is_full():
    site = Site(3)
    for host in site.hosts.values():
        host.troubles.is_full = True
    site.wait(120)
    assert site.group.epoch == 1
    assert "its disk is full, and so is that of every standby" in site.problem


@pytest.mark.parametrize("prefer", Priority)
@pytest.mark.parametrize("blindness", ["role", "daemon"])
def test_primary_that_orca_cannot_see_keeps_its_traffic_and_its_standbys(blindness, prefer):
    site = Site(3, prefer=prefer)
    before, primary = site.group, site.hosts[site.group.primary]
    primary.troubles.rejects_orca, primary.has_daemon = blindness == "role", blindness != "daemon"
    assert site.accepts_writes(after_s=300)
    assert site.group == before
    assert "keeps its traffic, but is not monitored" in site.problem
    primary.troubles.rejects_orca = False
    site.power_off(primary.node)
    assert site.accepts_writes(after_s=15)


def test_failover_is_called_off_when_the_primary_returns_before_a_promotion():
    site = Site(3)
    primary, slow = site.hosts[site.group.primary], site.hosts[site.standbys[0]]
    server, primary.is_cut_off, slow.is_state_late = primary.container, True, True
    site.world.run(site.world.now + 60, lambda: site.group.phase is GroupPhase.ELECTING)
    primary.is_cut_off = False
    assert site.accepts_writes(after_s=3)
    assert (site.group.epoch, primary.container) == (1, server)


def test_update_restarts_a_primary_with_unlogged_tables_in_place():
    site = Site(3)
    primary = site.hosts[site.group.primary]
    server, primary.data.has_unlogged_tables = primary.container, True
    site.deploy(updated := replace(site.spec, env={"UPDATE": "1"}))
    assert site.accepts_writes(after_s=90)
    assert (site.group.primary, site.group.epoch, site.group.successor) == (primary.node, 1, None)
    assert primary.container is not server
    assert {one.template for one in site.state.allocations.values()} == {template(updated)}


def test_plain_server_accepts_writes_while_replication_is_turned_on_and_returns_if_that_fails():
    site = Site(3, is_replicated=False)
    site.broken_links = {frozenset((one, other)) for one in site.hosts for other in site.hosts}
    site.deploy(database(postgres=PostgresSpec()))
    assert site.accepts_writes(after_s=10)
    assert SERVICE in site.state.postgres
    assert site.accepts_writes(after_s=900)
    assert SERVICE not in site.state.postgres
    assert "rolled back" in site.state.services[SERVICE].rollout.message


def test_failed_update_leaves_the_primary_alone_and_restores_the_standby():
    site = Site(3)
    server = site.hosts[site.group.primary].container
    site.deploy(replace(site.spec, env={BROKEN: "1"}))
    assert site.accepts_writes()
    assert site.hosts[site.group.primary].container is server
    assert len(site.group.synchronous) == 2


def test_database_that_is_stopped_and_started_after_a_failed_update_returns_to_the_revision_that_worked():
    site = Site(3)
    members = site.group.members
    site.deploy(replace(site.spec, env={BROKEN: "1"}))
    site.wait(30)
    site.command(StopService, service=SERVICE)
    site.wait(30)
    site.command(StartService, service=SERVICE)
    assert site.accepts_writes()
    assert (site.group.members, site.state.leftovers) == (members, {})


def test_removing_the_node_of_the_primary_fails_over():
    site = Site(3)
    site.power_off(old := site.group.primary)
    assert not site.command(RemoveNode, node=old, is_forced=True)
    assert site.accepts_writes()
    assert old not in owners(site.state.volumes[VOLUME])


def test_database_that_lost_its_primary_while_removed_comes_back_on_a_standby():
    site = Site(3)
    site.command(RemoveService, service=SERVICE)
    site.wait(10)
    site.power_off(site.group.primary)
    site.deploy(site.spec)
    assert site.accepts_writes()


@pytest.mark.parametrize("postgres", [None, PostgresSpec()])
def test_renamed_service_gets_the_copy_of_the_primary(postgres):
    site = Site(3)
    site.power_off(first := site.group.primary)
    site.wait(30)
    site.hosts[first].has_power = True
    site.wait(30)
    primary = site.group.primary
    site.command(RemoveService, service=SERVICE)
    site.wait(10)
    assert not site.deploy(database("store", postgres=postgres))
    site.wait(3)
    assert site.state.allocations_of("default/store")[0].node == primary != first


def test_member_with_decisions_that_a_quorum_recovery_lost_is_not_rewound():
    site = Site(3)
    before, old = site.group, site.group.primary
    site.power_off(old)
    assert site.accepts_writes()
    new, commits = site.hosts[site.group.primary], site.acknowledged
    site.power_off(new.node)
    site.state.postgres[SERVICE], site.state.epoch, site.acknowledged = before, 1, []
    site.hosts[old].has_power = True
    site.wait(10)
    new.has_power, new.applied = True, site.hosts[old].applied
    assert not site.accepts_writes(after_s=120)
    assert new.data.wal[: len(commits)] == commits
    assert "recovered quorum" in site.reports()[new.node].problem


def test_changes_that_would_endanger_the_data_are_rejected():
    assert "one host" in Site(1).rejection
    site = Site(3)
    assert "pg_dumpall" in site.deploy(database(image="postgres:18.1-alpine", postgres=PostgresSpec()))
    assert "mounts the volume" in site.deploy(site.spec, database("sidecar"))
    link = Reservation(volume="renamed/data", path="", nodes=("n1",), engine_name="orca-default-data")
    assert "volume name of its own" in site.commit(ReserveVolumes(at_ms=site.wall(), reservations=(link,)))


def test_forced_promotion_needs_no_node_for_a_standby():
    site = Site(3)
    survivor = site.standbys[0]
    for node in sorted(site.hosts.keys() - {survivor}):
        site.command(CordonNode, node=node)
    site.command(ResetReplication, service=SERVICE, node=survivor)
    site.broken_links = {frozenset((one, other)) for one in site.hosts for other in site.hosts}
    site.hosts[survivor].data.wal[:] = max((one.data.wal for one in site.hosts.values()), key=len)
    site.wait(30)
    assert site.hosts[survivor].is_serving
    assert "writes wait" in site.problem


@pytest.mark.parametrize(("engine_name", "action"), [("", "delete"), ("adopted", "set-aside")])
def test_volume_is_removed_with_a_member_down_and_leaves_no_standby_copy_in_place(engine_name, action):
    site = Site(3)
    site.state.volumes[VOLUME] = replace(site.state.volumes[VOLUME], engine_name=engine_name)
    primary, (down, live) = site.group.primary, site.standbys
    removal = {"volume": VOLUME, "removal": "r1"}
    site.power_off(down)
    assert "in use" in site.command(RemoveVolume, **removal)
    site.command(RemoveService, service=SERVICE)
    site.wait(10)
    assert not site.command(RemoveVolume, **removal)
    assert not site.state.postgres
    cleaned = (down, live) if engine_name else (down, live, primary)
    assert {one.node: one.action.value for one in site.state.leftovers.values()} == dict.fromkeys(cleaned, action)


def test_failed_update_is_undone_although_a_member_cannot_follow_the_updated_primary():
    site = Site(3)
    first, good = site.group.primary, template(site.spec)
    site.deploy(replace(site.spec, env={"UPDATE": "1"}))
    site.world.run(site.world.now + 60, lambda: site.group.primary != first)
    site.broken_links = {frozenset((first, site.group.primary))}
    assert site.accepts_writes(after_s=600)
    assert {one.template for one in site.state.allocations.values()} == {good}
    assert len(site.group.synchronous) == 2


@pytest.mark.parametrize(("delay_s", "is_switched"), [(7, True), (17, False)])
def test_switchover_waits_for_a_slow_standby_but_not_for_long(delay_s, is_switched):
    site = Site(3)
    primary = site.group.primary
    successor, slow = site.standbys
    site.command(SwitchPrimary, service=SERVICE, node=successor)
    site.hosts[slow].troubles.is_replay_slow = True
    while site.group.phase is not GroupPhase.ELECTING:
        site.wait(0.1)

    site.wait(delay_s)
    site.hosts[slow].troubles.is_replay_slow = False

    assert site.accepts_writes()
    assert (site.group.primary != primary) is is_switched
