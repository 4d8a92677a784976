"""What `status`, `ps`, `volume ls`, `plan`, `deploy` and `ask` say about a project that fails over."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consensus.state.commands.base import SCHEMA
from node.alerts.ask import data_answers
from node.alerts.ask.fact_types import Facts
from node.api.caller import Caller
from node.app_data.volumes.volume_views import volume_views
from node.workloads.stale_status import seen_by
from orca.cli.output import response_tables
from orca.cli.output.failover import show_failover, show_protection
from orca.cli.output.volumes import volumes_table
from orca.cli.services import plan_diff
from orca.commands.plan import with_sizes
from orca.commands.progress import SpecWarning
from orca.commands.protection_waiter import wait_for_protection
from orca.commands.ps import replicas_of
from orca.model.deploys.plans import FailoverPlan, PlanReply, PoolRoom
from orca.model.failover.reports import HoldDelay
from orca.model.failover.settings import FailoverSpec
from orca.model.failover.views import FailoverState, OutputWaitView
from orca.model.volumes.views import VolumesReply
from tests.support.consensus.scheduler.failover_world import ALONE, FailoverWorld, PlanningClient, app
from tests.support.orca.commands.views import status
from tests.unit.orca.cli.test_response_tables import lines_of, plain


def printed(show, *arguments):
    console = plain()
    show(*arguments, console)
    return " ".join(" ".join(lines_of(console)).split())


def volumes(world, sizes=None):
    views = tuple(volume_views(world.situation(), sizes or {}))
    return VolumesReply(observation=world.observation(), volumes=views, failover=world.services().failover)


async def deployed(world, client):
    news = []
    views = await wait_for_protection(client, ["shop"], world.state.revision, news.append)
    return printed(show_protection, views), [one.text for one in news if isinstance(one, SpecWarning)]


def test_every_listing_shows_the_owner_the_lag_and_the_last_takeover():
    world = FailoverWorld.running(schema=SCHEMA)
    world.lose("a")
    world.run(10)
    world.faults["b"] = {"behind_since_ms": {"n-c": world.at_ms - 12_000}}
    world.report_pools()
    reply = world.services()
    overview = replace(status(*reply.services), observation=reply.observation, failover=reply.failover)
    replicas = replicas_of(reply.services, reply.observation, with_ended=False, failover=reply.failover)
    for text in (
        printed(response_tables.status, overview),
        printed(response_tables.replicas_table, replicas),
        printed(volumes_table, volumes(world)),
    ):
        assert "shop: failover not protected; owner b; standbys a (unreachable), c (12s behind)" in text
        assert "! shop: a takeover needs a quorum" in text
        assert "! shop: the standby on a: it is unreachable" in text
        assert "shop: b took over from a 5s ago; unconfirmed writes (not followed by held output) of the 3s" in text


def status_text(world, **reports):
    world.faults = reports
    world.report_pools()
    return printed(show_failover, [world.view()], world.at_ms)


def test_status_shows_the_disk_wear_of_the_busiest_member_and_warns_of_nothing():
    world = FailoverWorld.running(schema=SCHEMA)
    assert status_text(world) == "shop: failover protected; owner a; standbys b (current), c (current)"

    text = status_text(world, a={"daily_write_bytes": 20 * 2**30}, b={"daily_write_bytes": 30 * 2**30})
    assert text.endswith("c (current); snapshots write up to 30 GiB a day per node")
    view = world.view()
    assert [member.daily_write_bytes // 2**30 for member in (view, *view.standbys)] == [20, 30, 0]


def test_status_shows_how_long_the_output_of_each_service_waits():
    waits = (
        OutputWaitView(service="shop/web", count=1200, median_s=0.0042, longest_s=0.031),
        OutputWaitView(service="shop/worker", count=1, median_s=30, longest_s=30, failures=1),
    )
    text = printed(show_failover, [replace(FailoverWorld.running().view(), waits=waits)], 0)
    assert "shop/web: output waits 4ms, at most 31ms (1,200 times in 5 minutes)" in text
    assert "shop/worker: output waits 30s, at most 30s (once in 5 minutes, 1 failed)" in text


def test_status_shows_the_disk_wear_of_history():
    world = FailoverWorld.running(app(failover=FailoverSpec(standbys=0)))
    text = status_text(world, a={"daily_write_bytes": 20 * 2**30})
    assert text == "shop: history on a, without failover; snapshots write up to 20 GiB a day per node"


def test_status_names_a_long_snapshot_interval_and_does_not_take_it_for_a_problem():
    world = FailoverWorld.running(app(failover=FailoverSpec(snapshot_every_s=600)), schema=SCHEMA)
    text = status_text(world, a={"behind_since_ms": {"n-b": world.at_ms - 605_000}})
    assert text.endswith("c (current); unconfirmed writes are sent every 10m")
    assert "more than a minute behind" in status_text(world, a={"behind_since_ms": {"n-b": world.at_ms - 665_000}})


@pytest.mark.parametrize(
    ("delay", "effect"), [(HoldDelay.SLOW, "delayed responses"), (HoldDelay.TIMED_OUT, "failed requests with 504")]
)
def test_status_says_when_replication_delays_responses(delay, effect):
    world = FailoverWorld.running(schema=SCHEMA)
    text = status_text(world, a={"delay": delay})
    assert text.startswith("shop: failover protected")
    assert f"! shop: replication has recently {effect}" in text
    assert (world.view().delay, world.view().concerns) == (delay, ())

    text = status_text(world, a={"delay": delay, "following": ()})
    assert "cannot be confirmed" in text
    assert "recently" not in text


@pytest.mark.parametrize(
    ("field", "remark"),
    [("is_wear_limited", "slowed to spare the disks"), ("distrusts_patches", "slower until Orca is upgraded")],
)
def test_status_says_what_slows_held_writes(field, remark):
    text = status_text(FailoverWorld.running(schema=SCHEMA), a={field: True})
    assert text.startswith("shop: failover protected")
    assert f"! shop: held writes are {remark}" in text


def test_copy_on_a_standby_is_not_listed_as_another_volume():
    (volume,) = volumes(
        FailoverWorld.running(schema=SCHEMA), {"n-a": {"shop/data": 5}, "n-b": {"shop/data": 5}}
    ).volumes
    assert [one.node_name for one in volume.locations] == ["a"]


def test_limited_token_sees_no_other_project():
    reply = FailoverWorld.running(schema=SCHEMA).services()
    caller = Caller(actor="token:ci", origin="test", role=None, projects=("blog",))
    assert (seen_by(caller, (), reply).failover, len(reply.failover)) == ((), 1)


def test_plan_shows_the_stop_and_a_member_without_room():
    world = FailoverWorld.running(app(failover=None), schema=SCHEMA)
    members = (
        PoolRoom(node_name="a", is_owner=True, room_bytes=2**31, free_bytes=2**30),
        PoolRoom(node_name="b", is_owner=False, room_bytes=2**20),
    )
    plan = FailoverPlan(
        project="shop", was_on=False, is_on=True, entering=("shop/data",), stops=("shop/web",), members=members
    )
    assert with_sizes(plan, volumes(world).volumes).unmeasured == ("shop/data",)
    plan = with_sizes(plan, volumes(world, {"n-a": {"shop/data": 2**30}}).volumes)
    text = printed(plan_diff.plan, PlanReply(observation=world.observation(), services=(), failover=(plan,)))
    assert "failover of shop would be turned on" in text
    assert "one short stop after the data is copied: shop/web" in text
    assert "b (standby) needs 1.0 GiB, but has room for only 1.0 MiB" in text
    assert "an app sees about 1.0 GiB free" in text
    assert "`failover.free_bytes_min` on a" in " ".join(text.split())


async def test_deploy_waits_for_protection_when_only_the_setting_changed(autojump_clock):
    world = FailoverWorld.running(app(failover=None), schema=SCHEMA)
    world.put(app())
    line, warnings = await deployed(world, PlanningClient(world))
    assert (line.startswith("shop is protected: if a fails, b "), warnings, world.group.is_protected) == (
        True,
        [],
        True,
    )


async def test_deploy_waits_for_standbys_that_are_still_creating_their_pools(autojump_clock):
    world = FailoverWorld.running(schema=SCHEMA)
    protected = world.services()
    (view,) = protected.failover
    standbys = tuple(replace(one, has_data=False, problem="it has no copy of the project") for one in view.standbys)
    early_view = replace(view, state=FailoverState.UNPROTECTED, standbys=standbys, problem="it cannot fail over")
    replies = [replace(protected, failover=(early_view,)), protected]

    async def services():
        return replies.pop(0)

    line, warnings = await deployed(world, SimpleNamespace(services=services))

    assert line.startswith("shop is protected")
    assert warnings == []


async def test_deploy_does_not_claim_protection_that_is_late_or_impossible(autojump_clock):
    world = FailoverWorld.running(app(failover=None), schema=SCHEMA)
    world.put(app())
    world.faults["a"] = {"change": None}
    assert await deployed(world, PlanningClient(world)) == (
        "shop is not protected yet: copying shop/data into the pool on a",
        ["shop is not protected yet; `orca status` shows when it is"],
    )
    alone = FailoverWorld.running(app(failover=ALONE), nodes="a", schema=SCHEMA)
    line, (warning, about_quorum) = await deployed(alone, PlanningClient(alone))
    assert "a takeover needs a quorum" in about_quorum
    assert (line, "no other node is available" in warning) == ("shop is not protected", True)


def test_ask_reports_the_standbys_or_gives_the_setting():
    def answer(world):
        facts = Facts(now_ms=world.at_ms, services=world.services().services, volumes=volumes(world))
        question = SimpleNamespace(covers=lambda _: True, services=(), nodes=())
        return " ".join(one.text for one in data_answers.replication(question, facts))

    assert "are on a and can fail over, with standbys on b, c" in answer(FailoverWorld.running(schema=SCHEMA))
    assert "`x-orca: {failover: true}`" in answer(FailoverWorld.running(app(failover=None), schema=SCHEMA))
