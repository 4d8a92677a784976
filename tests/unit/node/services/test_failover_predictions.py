"""`plan`, `--if-lost` and the advice in an outage, for projects that fail over or should."""

import pytest
from msgspec.structs import replace

from consensus.scheduler.forecast import Forecast
from consensus.state.commands.base import SCHEMA
from consensus.state.queries.volumes.locations import describe_losses
from consensus.state.records.restores import ServiceGoal
from node.app_data.failover.outage_recovery import recovery_advice
from node.services.deploy_warnings import protection_warnings
from node.services.failover_preview import failover_plans
from node.services.placement_preview import with_placements
from node.services.request_to_command import plan_services, put_command
from node.services.restores.plan_review import review_goals
from node.services.views import with_pool_reports_of
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.requests import DeployRequest
from orca.model.failover.settings import FailoverSpec
from orca.model.failover.views import FAILOVER_SETTING
from orca.model.postgres import Priority
from orca.model.services.views import NodeView
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.service import MountSpec
from tests.support.consensus.scheduler.failover_world import ROOM_BYTES, FailoverWorld, app
from tests.unit.node.services.test_node_loss import about, predict

NFS = (MountSpec(target="/nfs", source="nfs", options=MountOptions(driver="nfs")),)


def plan(world, *specs):
    request, before = DeployRequest(specs=specs), (world.image(), world.nodes)
    forecast = Forecast(world.state, world.observed, world.at_ms)
    command = put_command(request, "planned", Author(actor="ann"), world.at_ms)
    plans, _ = with_placements(forecast, command, plan_services(world.state, request))
    assert all(one.node is not None for service in plans for one in service.placements)
    (found,) = failover_plans(world.state, forecast.situation(), ["shop"])
    assert (world.image(), world.nodes) == before
    return found


def test_plan_of_a_new_project_places_it_and_names_its_members():
    world = FailoverWorld.running(app("other", volume="", failover=None))
    found = plan(world, app(), app("other", volume=""))
    assert (found.was_on, found.is_on, found.entering, found.stops) == (False, True, ("shop/data",), ())
    world.put(app(), app("other", volume=""))
    world.run()
    owner = world.view().owner_name
    assert {one.node_name: one.is_owner for one in found.members} == {name: name == owner for name in "abc"}
    assert {one.room_bytes for one in found.members} == {ROOM_BYTES}


def test_plan_shows_the_stop_when_failover_is_turned_on_or_off_but_not_otherwise():
    on = plan(FailoverWorld.running(app(failover=None), schema=SCHEMA), app())
    assert (on.is_on, on.entering, on.stops, on.concerns) == (True, ("shop/data",), ("shop/web",), ())
    world = FailoverWorld.running(schema=SCHEMA)
    off = plan(world, app(failover=None))
    assert (off.was_on, off.is_on, off.leaving, off.stops) == (True, False, ("shop/data",), ("shop/web",))
    same = plan(world, app(image="web:2"))
    assert (same.entering, same.leaving, same.stops, same.concerns) == ((), (), (), ())


def test_plan_names_what_cannot_fail_over():
    found = plan(FailoverWorld.running(app(failover=None), nodes="a"), app(), app("other", mounts=NFS))
    assert "no other node is available" in found.concerns[0]
    assert found.concerns[1] == "volume shop/nfs cannot fail over: it has a driver or driver options"


def test_loss_of_the_owner_is_a_takeover_that_keeps_confirmed_writes():
    loss = predict(FailoverWorld.running(), "n-a")
    service, data = about(loss)["shop/web"], about(loss, "data")["volume shop/data"]
    assert service.message == "is down for about 12s: the standby on b or c takes over"
    assert (data.loses_data, "unconfirmed writes" in data.message) == (False, True)
    assert "no data is lost" in loss.summary


@pytest.mark.parametrize(("every_s", "window"), [(2, "of the last seconds"), (600, "of about the last 10m")])
def test_loss_of_the_owner_names_the_window_of_unconfirmed_writes(every_s, window):
    world = FailoverWorld.running(app(failover=FailoverSpec(snapshot_every_s=every_s)), schema=SCHEMA)
    assert window in about(predict(world, "n-a"), "data")["volume shop/data"].message


def test_loss_of_one_of_two_standbys_stops_nothing():
    loss = predict(FailoverWorld.running(app(routes=())), "n-b")
    assert [one.message for one in loss.impacts] == ["loses a standby and keeps serving: its volumes are on a"]


@pytest.mark.parametrize("node", ["n-a", "n-b"])
@pytest.mark.parametrize(
    ("prefer", "pools", "text"),
    [
        (Priority.DURABILITY, {}, "wait for a new standby on c"),
        (Priority.DURABILITY, {"c": {"problem": "no btrfs"}}, "no standby is left and none can be added"),
        (Priority.AVAILABILITY, {}, "until the owner goes on alone"),
    ],
)
def test_loss_that_leaves_no_standby_holds_up_modifying_requests(node, prefer, pools, text):
    world = FailoverWorld.running(app(failover=FailoverSpec(standbys=1, prefer=prefer)), **pools)
    impact = about(predict(world, node))["shop/web"]
    assert (text in impact.message, impact.stays_down) == (True, bool(pools))


def test_nothing_takes_over_without_a_quorum_or_a_complete_standby():
    world = FailoverWorld.running()
    loss = predict(world, "n-a", voters=frozenset({"n-a"}))
    assert about(loss)["shop/web"].message == "stays down: no standby takes over without a quorum"
    world.faults["b"] = world.faults["c"] = {"has_data": False}
    world.report_pools()
    assert about(predict(world, "n-a"))["shop/web"].stays_down


def test_setting_is_the_fix_only_where_it_would_help():
    world = FailoverWorld.running(app(failover=None))
    loss = predict(world, "n-a")
    assert FAILOVER_SETTING in about(loss)["shop/web"].fix
    assert FAILOVER_SETTING in about(loss, "data")["volume shop/data"].fix
    driver = predict(FailoverWorld.running(app(failover=None, mounts=NFS)), "n-a")
    assert driver.impacts
    assert not any(FAILOVER_SETTING in one.fix for one in driver.impacts)


@pytest.mark.parametrize("failover", [None, FailoverSpec()])
def test_outage_advice_gives_the_setting_and_never_a_forced_switchover_during_a_takeover(failover):
    world = FailoverWorld.running(app(failover=failover))
    world.lose("a")
    advice = recovery_advice(world.state, world.state.services["shop/web"], world.observed.nodes)
    assert advice == "" if failover else FAILOVER_SETTING in advice


def test_limited_reader_sees_only_its_own_copies_in_a_pool():
    node = NodeView(facts=FailoverWorld.running().nodes[0], is_leader=False, allocations=0)
    seen = [list(with_pool_reports_of(node, projects).facts.pool.copies) for projects in ((), ("shop",), ("blog",))]
    assert seen == [["shop"], ["shop"], []]


@pytest.mark.parametrize("node", ["n-a", "n-b"])
@pytest.mark.parametrize(
    ("nodes", "prefer", "stopped"),
    [("ab", Priority.DURABILITY, ["shop/web"]), ("ab", Priority.AVAILABILITY, []), ("abc", Priority.DURABILITY, [])],
)
def test_departure_stops_writes_only_if_a_needed_standby_cannot_be_replaced(node, nodes, prefer, stopped):
    world = FailoverWorld.running(app(failover=FailoverSpec(standbys=1, prefer=prefer)), nodes=nodes)
    loss = predict(world, node, voters=frozenset({"n-a"}))
    assert [impact.subject for impact in loss.stopped_writes] == stopped


def test_missing_data_of_a_project_with_a_history_names_the_restore():
    world = FailoverWorld.running(app(failover=FailoverSpec(standbys=0)), schema=SCHEMA)
    volume = world.state.volumes["shop/data"]
    locations = tuple(replace(location, lost_at_ms=world.at_ms) for location in volume.locations)
    world.state.volumes[volume.id] = replace(volume, locations=locations)
    service = world.state.services["shop/web"]
    assert "`orca restore shop --at TIME`" in describe_losses(world.state, service.spec)
    assert "`orca restore shop --at TIME`" in recovery_advice(world.state, service, world.observed.nodes)


@pytest.mark.parametrize(
    ("image", "advice"),
    [
        ("example/mosquitto:2", "use the makers' image"),
        ("mirror.example:5000/mongo@sha256:" + "0" * 64, "`journal=true`"),
        ("nodered/node-red", "outside its volumes"),
        ("example/mongo-express:1", "-p shop-check --data-from shop"),
    ],
)
def test_first_deploy_with_failover_says_what_is_kept_and_later_ones_do_not(image, advice):
    spec = app(image=image)
    before = FailoverWorld.running(app(failover=None), schema=SCHEMA)
    (note,) = protection_warnings(before.state, [spec])
    assert advice in note
    assert list(protection_warnings(FailoverWorld.running(spec, schema=SCHEMA).state, [spec])) == []


def test_restore_of_an_app_that_saves_late_warns():
    for image, count in (("mongo:8", 1), ("web:1", 0)):
        state = FailoverWorld.running(app(image=image), schema=SCHEMA).state
        warnings = list(review_goals(state, {"shop/web": ServiceGoal(revision=1, is_running=True)}, []))
        assert ["journal=true" in warning for warning in warnings] == [True] * count
