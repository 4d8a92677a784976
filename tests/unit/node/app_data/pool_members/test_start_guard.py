"""Which replicas may use the volumes of a project that fails over."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import ConfirmVolume
from consensus.state.records.failover import UNATTACHED, FailoverPhase, VolumeChange
from node.app_data.pool_members.start_guard import (
    ISOLATION_S,
    MountedVolumes,
    StartGuard,
    hold_back_unstored,
    must_stop_writers,
)
from node.core.services.permit import NO_PERMIT
from orca.model.failover.settings import FailoverSpec
from orca.model.postgres import Priority
from orca.model.replicas.allocation import DesiredStatus
from tests.support.consensus.scheduler.failover_world import FailoverWorld
from tests.unit.consensus.failover.groups import group

NOT_MOUNTED = "waiting for its volumes to be mounted from the failover pool"


class Owner:
    """The guard of a node that has mounted the project's volume."""

    def __init__(self):
        self.world = FailoverWorld.running()
        current = self.world.group
        self.guard = StartGuard(current.owner)
        self.guard.mounted["shop"] = MountedVolumes(current.id, current.epoch, current.volume_ids)
        self.record("identity")

    def record(self, fingerprint):
        node = self.world.group.owner
        self.world.apply(ConfirmVolume(at_ms=self.world.at_ms, volume="shop/data", node=node, fingerprint=fingerprint))

    def change_group(self, **changes):
        self.world.state.failover["shop"] = replace(self.world.group, **changes)

    def permit(self):
        state = self.world.state
        (replica,) = (one for one in state.allocations.values() if one.desired is DesiredStatus.RUNNING)
        return self.guard.restrict(state, {}).get(replica.id, NO_PERMIT)


@pytest.fixture
def owner():
    return Owner()


def test_replica_starts_on_the_mounted_data_of_the_current_epoch(owner):
    assert owner.permit() == NO_PERMIT


@pytest.mark.parametrize("changes", [None, {"group": "another"}, {"epoch": 0}, {"volumes": frozenset()}])
def test_replica_waits_for_any_other_mount(owner, changes):
    mounted = owner.guard.mounted.pop("shop")
    if changes is not None:
        owner.guard.mounted["shop"] = mounted._replace(**changes)
    assert (owner.permit().must_wait, owner.permit().why) == (True, NOT_MOUNTED)


def test_replica_waits_until_the_identity_of_its_volume_is_recorded(owner):
    owner.record(UNATTACHED)
    assert owner.permit().why == NOT_MOUNTED


@pytest.mark.parametrize(
    ("changes", "must_wait"),
    [
        ({"phase": FailoverPhase.STEPPING_DOWN, "successor": "other"}, True),
        ({"phase": FailoverPhase.ELECTING, "successor": "other"}, True),
        ({"owner": "other"}, True),
        ({"successor": "other"}, False),
        ({"phase": FailoverPhase.ELECTING}, False),
    ],
)
def test_replica_waits_while_its_volumes_are_handed_over(owner, changes, must_wait):
    owner.change_group(**changes)
    assert owner.permit().must_wait == must_wait


@pytest.mark.parametrize("is_switching", [False, True])
def test_replica_waits_only_for_the_last_copy_out_of_the_pool(owner, is_switching):
    volumes = owner.world.group.volumes
    owner.change_group(change=VolumeChange(id="c1", volumes=volumes, is_removal=True, is_switching=is_switching))
    assert owner.permit().must_wait == is_switching


@pytest.mark.parametrize(("standbys", "must_wait"), [(2, True), (0, False)])
def test_replica_that_its_node_could_not_store_waits_only_if_responses_are_held(owner, standbys, must_wait):
    owner.change_group(settings=FailoverSpec(standbys=standbys))
    state = owner.world.state
    permits = hold_back_unstored(state, {}, state.allocations)
    assert {permits.get(name, NO_PERMIT).must_wait for name in state.allocations} == {must_wait}


def test_replica_of_an_isolated_owner_stops_for_good(owner):
    owner.guard.isolated.add("shop")
    assert owner.permit().is_over
    owner.guard.isolated.clear()
    assert owner.permit().is_over


@pytest.mark.parametrize(
    ("current", "standby_silence_s", "quorum_silence_s", "must_stop"),
    [
        (group(), ISOLATION_S, ISOLATION_S, True),
        (group(), ISOLATION_S - 1, 3600, False),
        (group(), 3600, ISOLATION_S - 1, False),
        (group(guarantors=()), 3600, 3600, False),
        (group(settings=FailoverSpec(prefer=Priority.AVAILABILITY)), 3600, 3600, True),
        (group(settings=FailoverSpec(standbys=0)), 3600, 3600, False),
    ],
)
def test_writers_stop_only_if_the_owner_may_have_been_replaced(current, standby_silence_s, quorum_silence_s, must_stop):
    assert must_stop_writers(current, standby_silence_s, quorum_silence_s) == must_stop


def test_preview_over_its_budget_stops_what_runs_and_holds_back_the_rest(owner):
    owner.guard.over_budget = {"shop": ()}
    assert (owner.permit().must_wait, owner.permit().is_over) == (True, False)
    owner.guard.over_budget = {}
    assert owner.permit() == NO_PERMIT
    owner.guard.over_budget = {"shop": tuple(owner.world.state.allocations)}
    assert owner.permit().is_over
