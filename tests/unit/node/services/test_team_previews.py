"""A limit on `shop` covers the previews named `shop--LABEL`, and nothing that anyone else has or had."""

from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from consensus.state.commands import CreateApiToken, RaiseSchema, SetQuota
from consensus.state.commands.base import SCHEMA
from consensus.state.commands.previews import PreviewEntry
from consensus.state.commands.restores import RestoreProject
from consensus.state.commands.services_and_plans import RemoveServices
from consensus.state.commands.sso import PutSsoRule
from consensus.state.queries.previews.specs import confined
from consensus.state.records.previews import PreviewRecord
from consensus.state.schema_changes import SchemaChange
from node.api.authentication import Authenticator
from node.api.caller import caller_of
from node.api.forwarded_identity import decode_identity, encode_identity, verify_identity
from node.api.local_access.policy import LoopbackTrust
from node.api.permissions import VIEWER, Permission, Scope, authorize, narrowed_caller
from node.api.query_param_types import ProjectQuery
from orca.errors import ForbiddenError
from orca.model.access.roles_and_ca_states import ApiRole, TokenGrant
from orca.model.access.sso import SsoRule
from orca.model.spec.service import RouteSpec
from tests.support.consensus.scheduler.failover_world import app
from tests.support.node.restores import RestoreWorld

WEB = app(volume="", failover=None)
GRANT = TokenGrant(token="team", name="team", role=ApiRole.DEPLOYER, projects=("shop",))
TEAM = "token:team"


class World(RestoreWorld):
    @property
    def team(self):
        return self.with_state(caller_of(GRANT, "test"))

    def with_state(self, caller):
        return replace(caller, state=lambda: self.state)

    def attempt(self, command, **fields):
        return self.apply(command(**self._stamp() | fields))

    def grant(self, name, *projects):
        fields = {"secret_hash": bytes(32), "role": ApiRole.DEPLOYER}
        return self.attempt(CreateApiToken, token=name, name=name, projects=projects, **fields)

    def deploy(self, project, source=None, actor="root", **fields):
        spec = confined(replace(WEB, project=project, **fields), PreviewRecord(source="shop"))
        entry = source and PreviewEntry(project=project, source=source, sources=())
        return self.put(spec, copy=entry, actor=actor)


def with_team(**options):
    world = World.running(WEB, replace(WEB, project="blog"), **options)
    assert not world.grant("team", "shop").error
    return world


def test_team_starts_redeploys_and_starts_again_a_preview():
    world = with_team()
    routes = (RouteSpec(domain="shop.example", port=80),)
    for _ in range(2):
        assert not world.deploy("shop--a", "shop", TEAM, routes=routes).error
        assert not world.deploy("shop--a", None, TEAM, routes=routes, replicas=2).error
        assert world.team.visible_projects == ("shop", "shop--a")
        world.order(RemoveServices, project="shop--a")


@pytest.mark.parametrize("name", ["staging", "shop-a", "blog--a", "shop--", "shop---a", "shop--a--b", "shop--a/../b"])
def test_other_name_is_denied_with_one_that_works(name):
    team = with_team().team
    assert not team.can_access(name)
    with pytest.raises(ForbiddenError, match="shop--staging"):
        team.check_deploy(name, "shop")


def test_team_can_use_the_name_only_for_a_preview_of_its_project():
    world = with_team()
    for source in (None, "blog"):
        with pytest.raises(ForbiddenError):
            world.team.check_deploy("shop--a", source)
        assert world.deploy("shop--a", source, TEAM).error == "forbidden"
    assert world.attempt(RestoreProject, project="shop--a", sources=(), actor=TEAM).error == "forbidden"


@pytest.mark.parametrize("source", [None, "blog"])
def test_name_with_another_use_is_lost_even_after_that_project_is_gone(source):
    world = with_team()
    team = world.team
    assert not world.deploy("shop--a", source).error
    assert (team.can_access("shop--a"), team.visible_projects) == (False, ("shop",))

    world.order(RemoveServices, project="shop--a")
    assert world.deploy("shop--a", "shop", TEAM).error == "forbidden"
    assert not world.deploy("shop--a", "shop").error
    assert not team.can_access("shop--a")


def test_unused_name_that_is_granted_to_others_is_lost_but_a_preview_is_shared():
    world = with_team()
    world.deploy("shop--shared", "shop", TEAM)
    assert not world.grant("other", "shop--theirs", "shop--shared").error
    assert [world.team.can_access(name) for name in ("shop--theirs", "shop--shared")] == [False, True]


def test_upgrade_adds_no_present_former_or_promised_project_to_a_limit():
    world = with_team(schema=SchemaChange.TEAM_PREVIEWS - 1)
    for name in ("shop--present", "shop--former"):
        assert not world.deploy(name).error
    world.order(RemoveServices, project="shop--former")
    assert not world.grant("other", "shop--promised", "pr-*").error

    world.order(RaiseSchema, to=SCHEMA)
    labels = ("present", "former", "promised", "new")
    assert [label for label in labels if world.team.can_access(f"shop--{label}")] == ["new"]


def test_previews_share_the_quota_of_their_project():
    world = with_team()
    world.order(SetQuota, project="shop", copies=2)
    assert not world.deploy("shop--a", "shop", TEAM).error
    rejected = (world.deploy("shop--b", "shop", TEAM), world.scale("shop--a/web", 2), world.scale("shop/web", 2))
    assert [outcome.error for outcome in rejected] == ["quota_exceeded"] * 3
    assert not world.deploy("shop--independent").error


@pytest.mark.parametrize(("name", "advice"), [("pr-*", "shop--LABEL"), ("Shop", "lowercase"), ("a,b", "lowercase")])
def test_limit_that_could_match_nothing_is_rejected(name, advice):
    world = with_team()
    rule = SsoRule(principal="group:team", role=ApiRole.DEPLOYER, projects=(name,))
    for outcome in (world.grant("other", name), world.attempt(PutSsoRule, rule=rule)):
        assert (outcome.error, advice in outcome.message) == ("invalid_request", True)


@pytest.mark.parametrize("project", ["shop", "shop--a"])
def test_forwarded_filter_keeps_only_its_project_and_cannot_widen_the_limit(project):
    world = with_team()
    world.deploy("shop--a", "shop", TEAM)
    identity = decode_identity(encode_identity(narrowed_caller(world.team, ProjectQuery(project=project)), 1))
    assert world.with_state(verify_identity(identity, "n-1", GRANT)).visible_projects == (project,)

    widened = world.with_state(verify_identity(replace(identity, only_project="blog"), "n-1", GRANT))
    with pytest.raises(ForbiddenError):
        authorize(widened, Permission(VIEWER, Scope.LIST), {}, ProjectQuery())


async def test_stream_ends_when_another_project_takes_the_name_of_its_preview(autojump_clock):
    world = with_team()
    world.deploy("shop--a", "shop", TEAM)
    tokens = SimpleNamespace(grant=lambda _: GRANT)
    trust = Authenticator(tokens, trio.current_time, owner_uid=0, loopback=LoopbackTrust.NOBODY)
    ended = trust.revocation_watcher(world.team)

    world.order(RemoveServices, project="shop--a")
    with trio.move_on_after(60) as waiting:
        await ended()
    assert waiting.cancelled_caught

    world.deploy("shop--a")
    with trio.fail_after(60):
        assert isinstance(await ended(), ForbiddenError)
