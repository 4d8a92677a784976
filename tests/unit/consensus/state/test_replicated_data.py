"""The general questions about replicated data, as a Postgres database and a file standby answer them."""

import pytest

from consensus.state.queries.replicated_data.lookup import group_of_service, replicated_data
from consensus.state.records.volume_transfers import FileStandbyRecord, VolumeRef
from node.services.views import service_view
from simulations.postgres.host import SERVICE
from tests.support.postgres_site import Site

VOLUME = "default/data"


def with_file_standby():
    site = Site(3, is_replicated=False)
    (owner,) = (allocation.node for allocation in site.state.allocations_of(SERVICE))
    target = min(site.hosts.keys() - {owner})
    site.state.standbys["s"] = FileStandbyRecord(
        id="s",
        volumes=(VolumeRef(id=VOLUME),),
        source=owner,
        source_name=owner,
        target=target,
        target_name=target,
        interval_ms=60_000,
        pause_max_ms=1000,
        since_ms=0,
        data_at_ms=5,
    )
    return site, owner, target


def with_database():
    site = Site(3, standbys=1)
    return site, site.group.primary, site.standbys[0]


@pytest.mark.parametrize(
    ("build", "is_current", "command"),
    [(with_file_standby, False, f"orca volume promote {VOLUME}"), (with_database, True, "orca switchover db")],
)
def test_each_kind_says_who_owns_the_data_and_who_can_take_over(build, is_current, command):
    site, owner, standby = build()
    assert replicated_data(site.state, (VOLUME,), standby) == []
    (replicated,) = replicated_data(site.state, (VOLUME,), owner)
    assert [copy.node for copy in replicated.successors(site.hosts)] == [standby]
    assert replicated.successors(site.hosts.keys() - {standby}) == []
    assert replicated.has_every_write({owner})
    assert replicated.has_every_write({standby}) == is_current
    assert replicated.takeover_command(VOLUME).startswith(command)


def test_status_of_a_group_is_built_from_a_frozen_state():
    site = Site(3)
    statuses = {name: status for host in site.hosts.values() for name, status in host.statuses.items()}
    placed = site.state.allocations_of(SERVICE)
    view = service_view(site.state.freeze(), site.state.services[SERVICE], statuses, "", placed)
    assert (view.postgres.primary, view.postgres.can_fail_over) == (group_of_service(site.state, SERVICE).owner, True)
