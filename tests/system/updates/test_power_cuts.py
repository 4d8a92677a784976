"""The owner of Isso's data, or the leader, loses its power in those phases of an update that change real files.

`tests/unit/simulations/power_cuts` plays every phase with each victim.
"""

import itertools

import pytest

from orca.model.updates.progress import UpdatePhase
from tests.support.apps.failover import set_failover, wait_for_protection
from tests.support.apps.neighbour import Neighbour
from tests.support.apps.sites import Comments
from tests.support.apps.updates import (
    ERASE_COMMENTS,
    IN_PRODUCTION,
    begin_update,
    build_of,
    latest_update,
    push_isso,
    wait_for_end,
    wait_for_no_preview,
)
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.host import WAIT_S
from tests.support.waiting import until

pytestmark = pytest.mark.steps
PHASES = [phase.value for phase in UpdatePhase if not phase.has_ended]
BUILDS = itertools.count(1)
STOPS_SLOWLY = f"""if {IN_PRODUCTION}; then "$@" & trap 'sleep 4; kill $!; wait; exit' TERM; wait $!; exit; fi"""
"""The phases that stop Isso would otherwise be too short to hit."""


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, has_registry=True, has_disks=True) as running:
        push_isso(running, 0, STOPS_SLOWLY)
        yield running


@pytest.fixture(scope="module")
def neighbour(cluster):
    return Neighbour(cluster).deploy()


@pytest.fixture(scope="module")
def site(cluster, neighbour):
    site = Comments(cluster)
    set_failover(site, "x-orca: { failover: true, updates: notify }")
    site.install()
    with site.visitors:
        site.visitors.wait_for_writes()
        yield site


def choose_victim(site, role):
    """A leader that is cut off must not be the owner too, or the two cases would be the same."""
    cluster = site.cluster
    owner = wait_for_protection(site)
    if role == "owner":
        return owner
    if cluster.leader() is owner:
        cluster.orca("switchover", f"{site.name}/", "--yes")
        wait_for_protection(site)
    return cluster.leader()


@pytest.mark.parametrize(
    ("role", "phase"), [("owner", "keeping"), ("owner", "applying"), ("owner", "undoing"), ("leader", "applying")]
)
def test_project_ends_open_and_wholly_old_or_new(cluster, site, neighbour, phase, role):
    victim = choose_victim(site, role)
    observer = cluster.others(victim)[0]
    old_build = build_of(site, "isso")
    build = str(next(BUILDS))
    is_bad = phase == "undoing"
    damage = f"if {IN_PRODUCTION}; then {ERASE_COMMENTS}; fi" if is_bad else ""
    push_isso(cluster, build, f"touch /db/migrated-by-{build}\n{damage}\n{STOPS_SLOWLY}")

    begin_update(site, "orca updates check comments; orca updates apply comments --detach")
    earlier_phases = {None, *PHASES[: PHASES.index(phase)]}
    until(lambda: latest_update(site, observer).get("phase") not in earlier_phases, f"it has reached {phase}", WAIT_S)
    # The others need seconds to go on without the victim, so the phase that they have now is the one that it left.
    victim.network.unplug()
    phase_at_cut = latest_update(site, observer)["phase"]
    is_victim_leader = victim.ask("/v1/node")["is_leader"]
    victim.cut_power()
    assert phase_at_cut == phase
    assert is_victim_leader or role == "owner"

    # The others open the gate without the victim. They do not shut it while a server is missing.
    wait_for(lambda: latest_update(site).get("phase") not in {*PHASES} - {"preparing"}, "the others have gone on")
    site.visitors.wait_for_writes()
    neighbour.check()
    cluster.power_on(victim)
    update = wait_for_end(site)

    assert update["phase"] in ({"undone"} if is_bad else {"done", "abandoned", "undone"}), update
    is_new = update["phase"] == "done"
    assert build_of(site, "isso") == (build if is_new else old_build)
    assert (f"migrated-by-{build}" in site.execute("isso", "ls /db").split()) == is_new
    site.visitors.wait_for_writes()
    site.check_stored()
    site.check_integrity()
    wait_for_no_preview(cluster)
