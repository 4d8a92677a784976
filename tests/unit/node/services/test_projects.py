"""The views of a project, the counts that all clients share, and the plans of its actions."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consensus.state.commands import RestartService
from consensus.state.commands.services_and_plans import RemoveServices, RollbackProject
from consensus.state.snapshot import encode_snapshot
from node.app_data.failover.switchover import switchover_plan
from node.cluster.secrets.spec_credentials import SpecCredentials
from node.services.cron.views import schedule_views
from node.services.previews.cloning import ProjectCloner
from node.services.previews.preparation import prepare_deploy
from node.services.projects.rollback_plan import rollback_plan
from node.services.projects.views import project_reply
from node.services.removal_plan import removal_plan
from node.services.views import service_view
from orca.errors import ConflictError, NotFoundError
from orca.model.deploys.removal import RemovalRequest
from orca.model.postgres import SwitchoverRequest
from orca.model.projects.views import PreviewRequest
from orca.model.replicas.allocation import Phase
from orca.model.services.conditions import service_condition, with_conditions
from orca.model.services.views import RolloutState, ServicesReply
from orca.model.spec.connectivity import is_isolated, network_id
from orca.model.spec.job_derivation import one_off_of
from orca.model.spec.service import OverlapPolicy
from orca.model.volumes.storage import volumes_of
from orca.specs.text_loader import load_text
from tests.support.consensus.scheduler.failover_world import app
from tests.unit.node.services.cron.test_run_overlap import Jobs
from tests.unit.node.services.restores.test_restores import OLD, deploy, released, web

ENTANGLED = b"""
name: blog
services:
  app:
    image: app
    depends_on: [db]
    volumes_from: [db]
    networks: [edge]
    environment: {HOST: db.edge.blog.orca.internal}
  db: {image: db, container_name: blog-db, networks: [edge], volumes: ["named:/a", "old:/b", "/srv/blog/files:/c"]}
networks: {edge: {external: true}}
volumes: {named: {name: kept}, old: {external: true, name: legacy}}
"""


def shop_of(world):
    return project_reply(world.state, with_conditions(world.services()), "shop", lambda _: True)


def plan_of(world, release):
    command = RollbackProject(request_id="plan", at_ms=world.at_ms, actor="test", project="shop", release=release)
    return rollback_plan(world.state, command)


def cloner_of(world):
    async def load(_versions):
        return None

    credentials = SpecCredentials(lambda: world.state, SimpleNamespace(load=load, get=lambda _version: bytes(32)))
    return ProjectCloner(world.proposer, credentials, {}.get)


def listed(jobs):
    views = (service_view(jobs.state, record, jobs.statuses, "") for record in jobs.state.services.values())
    return with_conditions(ServicesReply(observation=None, services=tuple(views)))


def test_project_lists_its_holders_and_its_deploys_but_not_a_restart():
    world = released()
    world.order(RestartService, service="shop/db", template="other")
    reply = shop_of(world)
    assert [holder.role.word for holder in reply.holders] == ["owner", "standby", "standby"]
    changes = [[change.text.partition(",")[0] for change in deploy.changes] for deploy in reply.deploys]
    assert changes == [["web: revision 2"], ["db: revision 1", "web: revision 1"]]
    with pytest.raises(NotFoundError):
        project_reply(world.state, with_conditions(world.services()), "sho", lambda _: True)


def test_rollback_plan_changes_nothing_and_says_what_the_rollback_then_does():
    world = released()
    deploy(world, web("1"))
    earlier_digest = plan_of(world, 3).digest
    deploy(world, web("3"), app("cache", ""))

    before = encode_snapshot(world.state)
    plan = plan_of(world, 4)
    assert encode_snapshot(world.state) == before
    assert plan.digest != earlier_digest
    lines = [line.partition(" of ")[0] for line in plan.text.lines]
    assert lines == ["shop/web returns to revision 3", "shop/cache is stopped"]

    world.order(RollbackProject, project="shop", release=4)
    world.run()
    assert world.running_code() == OLD
    assert plan_of(world, 5).text.lines[-1] == "shop/cache starts again"
    with pytest.raises(ConflictError):
        plan_of(world, 4)


def test_removal_plan_changes_nothing_and_is_outdated_by_a_new_service():
    world = released()

    def plan():
        command = RemoveServices(request_id="plan", at_ms=world.at_ms, actor="test", project="shop")
        return removal_plan(world.state, RemovalRequest(project="shop"), command, ())

    before = encode_snapshot(world.state)
    earlier = plan()
    assert encode_snapshot(world.state) == before
    assert "shop/web is removed" in earlier.text.lines
    deploy(world, app("cache", ""))
    assert plan().digest != earlier.digest


def test_switchover_plan_is_bound_to_its_target():
    world = released()
    names = [holder.node_name for holder in shop_of(world).holders]
    plans = [switchover_plan(world.situation(), "shop", SwitchoverRequest(to=name)) for name in names]
    assert len({plan.digest for plan in plans}) == 3
    assert plans[0].text.effect.startswith("changes nothing")
    assert plans[1].text.lines[0] == f"{names[1]} takes over shop/data, shop/db from {names[0]}"


async def test_preview_has_the_present_code_keeps_credentials_secret_and_never_takes_an_existing_name():
    world = released()
    cloner = cloner_of(world)
    first = await cloner.clone("shop", PreviewRequest(name="pr"))
    deploy(world, web(cloner.credentials.encrypt("shop", "hidden", 1)))

    second = await cloner.clone("shop", PreviewRequest(name="pr"))
    assert second.digest != first.digest
    assert {spec.id: spec.env for spec in second.deploy.specs} == {"pr/db": {}, "pr/web": {"VERSION": "hidden"}}
    assert second.deploy.credentials == ("hidden",)
    with pytest.raises(ConflictError):
        await cloner.clone("shop", PreviewRequest(name="shop"))


async def test_preview_of_deployed_specs_shares_no_volume_or_network_with_its_source():
    world = released()
    assert not world.put(*load_text(ENTANGLED, filename="compose.yaml").specs).error
    clone = await cloner_of(world).clone("blog", PreviewRequest(name="pr"))
    specs = prepare_deploy(world.state, clone.deploy, world.at_ms).request.specs

    assert [spec.id for spec in specs] == ["pr/app", "pr/db"]
    for spec in specs:
        # A name such as that in HOST resolves only within the networks of the replica.
        assert is_isolated(spec)
        assert {network_id(spec, name) for name in spec.networks} == {"pr_edge"}
        assert [(volume.project, volume.path) for volume in volumes_of(spec)] == [("pr", "")] * 3
        assert not any(mount.options and mount.options.engine_name for mount in spec.mounts)

    from_files = load_text(ENTANGLED.replace(b"name: blog\n", b"name: pr\n"), filename="compose.yaml").specs
    assert prepare_deploy(world.state, replace(clone.deploy, specs=from_files), world.at_ms).request.specs == specs


@pytest.mark.parametrize(
    ("value", "in_preview"),
    [
        ("https://Blog.test:8443/login", "https://pr.blog.test:8443/login"),
        ("localhost,blog.test", "localhost,pr.blog.test"),
        ("news@blog.test smtp.blog.test blog.test.example myblog.test", None),
    ],
)
async def test_preview_gets_its_own_domain_in_variables(value, in_preview):
    world = released()
    app = f"{{image: app, expose: [80], environment: {{SITE: '{value}'}}, x-orca: {{domain: blog.test}}}}"
    text = f"name: blog\nservices:\n  app: {app}\n"
    assert not world.put(*load_text(text.encode(), filename="compose.yaml").specs).error

    clone = await cloner_of(world).clone("blog", PreviewRequest(name="pr"))
    assert clone.deploy.specs[0].env == {"SITE": in_preview or value}
    assert any("variables: SITE" in line for line in clone.text.lines) == bool(in_preview)


async def test_no_extra_run_starts_during_a_restore():
    world = released()
    await world.begin(before_release=0)
    assert world.put(one_off_of(web("2"), "shop/web", "abcdef")).error == "conflict"


def test_runs_are_not_services_and_only_the_last_one_decides_the_health():
    jobs = Jobs.of(OverlapPolicy.ALLOW)
    jobs.advance(jobs.submit("scheduled"), Phase.FAILED)
    assert listed(jobs).counts.text == "1 service, 1 unhealthy"

    jobs.at_ms += 1000
    jobs.advance(jobs.submit("manual"), Phase.COMPLETED)
    assert listed(jobs).counts.text == "1 service"


def test_schedule_has_its_runs_and_a_next_time_unless_it_is_stopped():
    jobs = Jobs.of(OverlapPolicy.ALLOW)
    run = jobs.submit("manual")
    (schedule,) = schedule_views(jobs.state, listed(jobs).services, 90_000)
    assert (schedule.triggers, schedule.next_at_ms) == ("* * * * * (UTC)", 120_000)
    assert [(view.service, view.ended_at_ms) for view in schedule.runs] == [(run, None)]

    jobs.stop("default/job")
    (schedule,) = schedule_views(jobs.state, listed(jobs).services, 90_000)
    assert (schedule.next_at_ms, schedule.note) == (None, "suspended while the service is stopped")


def test_condition_names_the_worst_that_is_true():
    healthy = released().services().services[0]
    updating = {"ready": 0, "rollout": replace(healthy.rollout, state=RolloutState.PROGRESSING)}
    crashed = replace(healthy.allocations[-1], phase=Phase.BACKOFF, is_ready=False)
    for changes, expected in (
        (updating, ("updating", "Rolling out", False)),
        (updating | {"allocations": (crashed,)}, ("updating", "Down", True)),
        ({}, ("healthy", "Healthy", False)),
        ({"replicas": 2}, ("degraded", "Partly ready", True)),
        ({"degraded": True}, ("degraded", "Degraded", True)),
        ({"ready": 0}, ("down", "Down", True)),
        ({"ready": 0, "blocked": "no room"}, ("waiting", "Down", True)),
        ({"ready": 0, "blocked": "lost", "has_lost_data": True}, ("waiting", "Data lost", True)),
        ({"ready": 0, "replicas": 0}, ("healthy", "Scaled to zero", False)),
        ({"ready": 0, "is_stopped": True}, ("stopped", "Stopped", False)),
    ):
        condition = service_condition(replace(healthy, **changes))
        assert (condition.word, condition.label, condition.needs_attention) == expected
    assert service_condition(healthy, is_data_down=True).word == "down"
