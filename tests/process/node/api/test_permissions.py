"""The permission table covers every route, and every route enforces it."""

import re
from collections.abc import AsyncGenerator, Mapping
from pathlib import Path

import msgspec
import pytest

from node.api.permissions import Scope
from node.api.routing import BodyKind, Route
from node.workloads.replica_selector import PlacedReplica
from orca.errors import NotLeaderError
from orca.model.access.roles_and_ca_states import ApiRole, Author
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import AllocationId, ServiceId
from tests.support.node.api.endpoints import ROUTES
from tests.support.node.api.fake_node import NODE, REPLICA, FakeControl, event, spec
from tests.support.node.api.raw import Answer, Told, ask, serving

Address = tuple[str, int]
OTHER_PROJECT_REPLICA = AllocationId("bbbbbbbbbbbb")
DIGEST = "sha256:" + "0" * 64
BODIES: Mapping[str, bytes] = {
    "/scale": b'{"replicas":1}',
    "/v1/gossip/events": b'{"name":"x"}',
    "/v1/api-tokens": b'{"id":"aaaa","name":"x","role":"viewer","secret_hash":"' + b"0" * 64 + b'"}',
}


def by_key(route: Route) -> str:
    return route.key


RULES = {route.key: route.permission for route in ROUTES}


def test_every_route_has_the_reviewed_permission() -> None:
    def row(key, rule):
        role, writer = rule.role.value if rule.role else "public", "api" if rule.is_audited_here else ""
        return f"{key} {role} {rule.scope.value} {rule.action} {writer}".rstrip()

    reviewed = Path(__file__).with_name("permissions.txt").read_text().splitlines()[1:]
    assert sorted(row(route.key, route.permission) for route in ROUTES) == sorted(reviewed)


def test_route_cannot_be_declared_without_a_permission() -> None:
    with pytest.raises(TypeError, match="permission"):
        Route(method="GET", path="/x", handler=by_key, summary="x", tag="x")


def test_only_harmless_routes_are_public_and_every_write_has_an_audit_name() -> None:
    assert {key for key, rule in RULES.items() if rule.role is None} == {
        "GET /healthz",
        "GET /",
        "GET /v1/openapi.json",
        "GET /ui",
        "GET /ui/",
        "GET /ui/sso",
        "GET /v1/sso/authorization",
        "GET /v1/sso/options",
        "POST /v1/sso/session",
        "GET /ui/manual",
        "GET /ui/manual/",
        "GET /ui/manual/css/{folder}/{file}",
        "GET /ui/manual/{folder}/{file}",
        "GET /ui/{folder}/{file}",
    }
    own_session = {
        "POST /v1/login-codes",
        "POST /v1/session",
        "DELETE /v1/session",
        "POST /v1/sso/session",
        "DELETE /v1/sso/session",
    }
    questions = {
        "POST /v1/plan",
        "POST /v1/removals/plan",
        "POST /v1/projects/{project}/directories",
        "POST /v1/build-contexts",
    }
    for key, rule in RULES.items():
        is_question = key in questions
        is_change = key.split()[0] not in {"GET", "HEAD"} and not is_question
        # Git asks `info/refs` whether it may push, and goes no further when it may not.
        tells_of_itself = (
            key.endswith(("/exec", "/attach", "/files", "/earlier-files", "/info/refs", "/ports/{port}"))
            or key == "GET /v1/gossip/key"
        )
        assert bool(rule.action) == (is_change or tells_of_itself), key
        assert not is_change or key in own_session or rule.role in {ApiRole.DEPLOYER, ApiRole.ADMIN}, key


@pytest.fixture
async def control() -> FakeControl:
    made = FakeControl()
    specs = (spec("web"), spec("pay", project="bank"))
    await made.deploy(DeployRequest(specs=specs), by=Author(actor="test"))
    await made.publish(event(1, ServiceId("default/web")), event(2, ServiceId("bank/pay")), event(3))
    made.placements = (
        PlacedReplica(
            allocation=OTHER_PROJECT_REPLICA, service=ServiceId("bank/pay"), slot=0, node=NODE, is_started=True
        ),
    )
    made.calls.clear()
    return made


@pytest.fixture
async def told() -> Told:
    return Told()


@pytest.fixture
async def address(control: FakeControl, told: Told) -> AsyncGenerator[Address]:
    async with serving(control, told=told, trusts_loopback=False) as addresses:
        yield addresses.tcp[0]


def wishes_about(project: str, name: str) -> dict[str, dict[str, object]]:
    source = {"repository": "https://git.example/x", "domain": "x.example", "secret": "s" * 16}
    return {
        "PUT /v1/channels/{channel}": {"address": "json://127.0.0.1/x"},
        "POST /v1/build-contexts": {"tag": f"{project}-x", "project": project, "stamps": ""},
        "POST /v1/removals": {"services": [f"{project}/{name}"]},
        "POST /v1/removals/plan": {"services": [f"{project}/{name}"]},
        "POST /v1/silences": {"reason": "x", "ttl_s": 60, "service": f"{project}/{name}"},
        "PUT /v1/registries/{registry}": {"project": project, "credentials": {"username": "u", "password": "p"}},
        "PUT /v1/webhooks/{webhook}": {"project": project, **source},
    }


async def call(address: Address, route: Route, token: str, project: str = "default", name: str = "web") -> Answer:
    """One call of `route` that is right in everything but, perhaps, who makes it."""
    target = re.sub(r"\{project\}/\{name\}", f"{project}/{name}", route.path)
    target = target.replace("/projects/{project}", f"/projects/{project}")
    target = target.replace("{digest}", DIGEST)
    target = target.replace("{id}", "zzzz" if "api-tokens" in target else REPLICA)
    target = target.replace("{token}", "zzzz").replace("{node}", "n2")
    target += {"/v1/builds": f"?tag={project}-x", f"/v1/allocations/{REPLICA}/exec": "?command=true"}.get(target, "")
    target += f"?project={project}" if route.key == "DELETE /v1/registries/{registry}" else ""
    target += "?path=/etc" if "/files" in target else ""
    target += f"?name={name}&path=/etc" if "/earlier-files" in target else ""
    target += "&version=part-a" if route.path.endswith(("/earlier-files", "/earlier-files/entries")) else ""
    body: bytes | None = None
    media = "application/json"
    if route.path == "/v1/secrets" and route.method != "GET":
        body = f'{{"values":{{"{project}/db":"eA=="}}}}'.encode() if route.method == "PUT" else None
        target += f"?id={project}/db" if route.method == "DELETE" else ""
    elif route.path.startswith("/v1/git/"):
        target = target.replace("{project}", project) + ("?service=git-receive-pack" if route.method == "GET" else "")
        body, media = (b"0000", route.body_media[0]) if route.method == "POST" else (None, media)
    elif route.path.startswith("/v1/locks"):
        target = target.replace("{project}", project)
        body = f'{{"projects":["{project}"]}}'.encode() if route.method == "POST" else None
    elif route.method == "POST" and "/v1/alerts/" in target:
        body = f'{{"alerts":["crash-loop:{project}/{name}"]}}'.encode()
    elif route.key in (wishes := wishes_about(project, name)):
        body = msgspec.json.encode(wishes[route.key])
    elif route.path in {"/v1/deploys", "/v1/plan"}:
        body = msgspec.json.encode(DeployRequest(specs=(spec("new", project=project),)))
    elif route.body in {BodyKind.JSON, BodyKind.JSON_OR_EMPTY}:
        body = next((found for end, found in BODIES.items() if target.endswith(end)), b"{}")
    elif route.body is BodyKind.RAW:
        body, media = b"content", route.body_media[0]
    fields = {"content_type": media} if body is not None else {}
    if route.path == "/v1/builds":
        fields["orca_project"] = project
    if target.endswith(("/alerts/causes", "/alerts/report", "/alerts/account")):
        target += f"?alert=crash-loop:{project}/{name}"
    if target.endswith("watch"):
        fields["accept"] = "text/event-stream"
        target += "?bogus=1"  # it would never end: a wrong parameter is told only to who may call at all
    return await ask(address, route.method, target, body, authorization=f"Bearer {token}", **fields)


REFUSED = {401, 403}


@pytest.mark.parametrize("route", ROUTES, ids=by_key)
async def test_each_role_may_do_what_the_table_says_and_no_more(
    address: Address, control: FakeControl, route: Route
) -> None:
    rule = RULES[route.key]
    ranks = {ApiRole.VIEWER: 1, ApiRole.DEPLOYER: 2, ApiRole.ADMIN: 3}
    for role in ApiRole:
        token = control.access.add(f"{role.value}x", role).text
        may = rule.role is None or ranks[role] >= ranks[rule.role]
        before = list(control.calls)
        answer = await call(address, route, token)
        assert (answer.status not in REFUSED) == may, (role, answer)
        if not may:
            assert control.calls == before
    for wrong in ("", "orca-api-nope-" + "a" * 52, "orca-api-viewerx-" + "a" * 52, "x" * 3000):
        answer = await call(address, route, wrong)
        assert (answer.status == 401) == (rule.role is not None), (wrong, answer)
        if rule.role is not None:
            scheme = "Basic" if route.path.startswith("/v1/git/") else "Bearer"
            assert answer.headers["www-authenticate"].startswith(f'{scheme} realm="')


@pytest.mark.parametrize("route", ROUTES, ids=by_key)
async def test_token_of_one_project_neither_sees_nor_touches_another(
    address: Address, control: FakeControl, route: Route
) -> None:
    rule = RULES[route.key]
    token = control.access.add("ci", ApiRole.DEPLOYER, "default").text
    if rule.scope in {Scope.PATH, Scope.SPECS}:
        before = list(control.calls)
        foreign = await call(address, route, token, "bank", "pay")
        assert foreign.status == 403, foreign
        assert control.calls == before
        assert "bank" not in str(foreign.error().get("hint", ""))
    if rule.scope is Scope.CLUSTER:
        assert (await call(address, route, token)).status == 403
    answer = await call(address, route, token)
    if rule.role in {ApiRole.VIEWER, ApiRole.DEPLOYER} and rule.scope is not Scope.CLUSTER:
        assert answer.status not in REFUSED, answer
    assert b"bank" not in answer.body
    assert OTHER_PROJECT_REPLICA.encode() not in answer.body


async def test_lists_contain_only_the_callers_projects(address: Address, control: FakeControl) -> None:
    ci = {"authorization": f"Bearer {control.access.add('ci', ApiRole.VIEWER, 'default').text}"}
    every = {"authorization": f"Bearer {control.access.add('ops', ApiRole.VIEWER).text}"}
    for target, seen, unseen in (
        ("/v1/status", b"default/web", b"bank/pay"),
        ("/v1/services", b"default/web", b"bank/pay"),
        ("/v1/events", b"event 1", b"event 2"),
        ("/v1/events?everywhere=true", b"event 1", b"event 2"),
        ("/v1/stats", b"default/web", b"bank/pay"),
    ):
        limited = await ask(address, "GET", target, None, **ci)
        assert (limited.status, seen in limited.body, unseen in limited.body) == (200, True, False), limited
        whole = await ask(address, "GET", target, None, **every)
        assert seen in whole.body
        assert unseen in whole.body
    for target in (
        "/v1/services?project=bank",
        "/v1/events?service=bank/pay",
        "/v1/logs?service=bank/pay",
        "/v1/stats?service=bank/pay",
        "/v1/watch?service=default/web&service=bank/pay",
        "/v1/allocations?service=bank/pay",
    ):
        assert (await ask(address, "GET", target, None, **ci)).status == 403, target
    # A replica of another project is indistinguishable from one that does not exist.
    for target in (f"/v1/logs?allocation={OTHER_PROJECT_REPLICA}", f"/v1/stats?allocation={OTHER_PROJECT_REPLICA}"):
        assert (await ask(address, "GET", target, None, **ci)).status == 404, target


@pytest.mark.parametrize("path", ["status?", "services?", "events?", "events?everywhere=true&", "stats?", "routes?"])
async def test_project_filter_narrows_a_list_and_never_widens_it(address, control, path):
    ci = {"authorization": f"Bearer {control.access.add('ci', ApiRole.VIEWER, 'default').text}"}
    every = {"authorization": f"Bearer {control.access.add('ops', ApiRole.VIEWER).text}"}

    own = await ask(address, "GET", f"/v1/{path}project=default", None, **every)
    assert (b"default/web" in own.body, b"bank/pay" in own.body) == (True, False)
    other = await ask(address, "GET", f"/v1/{path}project=bank", None, **every)
    assert (other.status, b"default/web" in other.body) == (200, False)
    assert (await ask(address, "GET", f"/v1/{path}project=bank", None, **ci)).status == 403


@pytest.mark.parametrize("path", ["previews", "previews/plan"])
async def test_preview_needs_access_to_its_own_name_too(address, control, path):
    ci = {"authorization": f"Bearer {control.access.add('ci', ApiRole.DEPLOYER, 'default').text}"}
    answer = await ask(address, "POST", f"/v1/projects/default/{path}", b'{"name":"bank"}', **ci)
    assert answer.status == 403
    assert not control.calls


async def test_exec_in_a_replica_of_another_project_finds_nothing(address: Address, control: FakeControl) -> None:
    token = control.access.add("ci", ApiRole.DEPLOYER, "default").text
    fields = {
        "authorization": f"Bearer {token}", "upgrade": "websocket", "connection": "upgrade",
        "sec_websocket_version": "13", "sec_websocket_key": "AAAAAAAAAAAAAAAAAAAAAA==",
    }  # fmt: skip
    answer = await ask(address, "GET", f"/v1/allocations/{OTHER_PROJECT_REPLICA}/exec?command=sh", None, **fields)
    assert answer.status == 404
    assert not control.calls


async def test_deploy_that_touches_a_foreign_project_is_rejected_whole(address: Address, control: FakeControl) -> None:
    token = control.access.add("ci", ApiRole.DEPLOYER, "default", "shop").text
    specs = (spec("a"), spec("b", project="shop"), spec("c", project="bank"))
    known = dict(control.specs)
    for body in (DeployRequest(specs=specs), DeployRequest(specs=specs, prune=True)):
        answer = await ask(address, "POST", "/v1/deploys", msgspec.json.encode(body), authorization=f"Bearer {token}")
        assert (answer.status, answer.error()["code"]) == (403, "forbidden")
        assert "'bank'" in answer.body.decode()
    assert control.specs == known
    toml = b'[[service]]\nname = "c"\nimage = "c:1"\n[[service.files]]\npath = "/x"\ncontent = "y"\n'
    answer = await ask(
        address,
        "POST",
        "/v1/deploys?project=bank",
        toml,
        authorization=f"Bearer {token}",
        content_type="application/toml",
    )
    assert answer.status == 403
    assert not control.blobs


async def test_denied_writes_are_audited_and_denied_reads_are_not(
    address: Address, control: FakeControl, told: Told
) -> None:
    token = control.access.add("eve", ApiRole.VIEWER, "default").text
    await ask(address, "GET", "/v1/services?project=bank", authorization=f"Bearer {token}")
    await ask(address, "POST", "/v1/services/default/web/stop", authorization=f"Bearer {token}")
    await ask(address, "DELETE", "/v1/services/default/web")
    await ask(address, "POST", "/v1/services/default/nope/stop", authorization=f"Bearer {ops(control)}")
    await told.wait(3)
    assert [(one.actor, one.action, one.subject, one.result) for one in told.audit_events] == [
        ("token:eve", "stop_service", "default/web", "forbidden"),
        ("", "remove_service", "default/web", "unauthorized"),
        ("token:ops", "stop_service", "default/nope", "not_found"),
    ]
    assert all(one.origin.startswith("tcp:127.0.0.1:") for one in told.audit_events)


async def test_actions_outside_the_raft_log_are_audited_on_completion(
    address: Address, control: FakeControl, told: Told
) -> None:
    for target, body in (("/v1/gossip/pause", None), ("/v1/gossip/events", b'{"name":"x"}')):
        answer = await ask(address, "POST", target, body, authorization=f"Bearer {ops(control)}")
        assert answer.status < 300
    await told.wait(2)
    assert [(one.actor, one.action, one.result) for one in told.audit_events] == [
        ("token:ops", "pause_gossip", "ok"),
        ("token:ops", "send_event", "ok"),
    ]


def ops(control: FakeControl) -> str:
    return control.access.add("ops", ApiRole.ADMIN).text


async def test_linearizable_read_needs_a_quorum_and_reports_its_absence(address: Address, control: FakeControl) -> None:
    field = {"authorization": f"Bearer {ops(control)}"}
    assert (await ask(address, "GET", "/v1/services", None, **field)).status == 200
    assert not control.calls
    assert (await ask(address, "GET", "/v1/services?consistency=linearizable", None, **field)).status == 200
    assert control.calls == [("catch_up", "", None)]
    control.reject.append(NotLeaderError("no leader is known"))
    answer = await ask(address, "GET", "/v1/status?consistency=linearizable", None, **field)
    assert (answer.status, answer.error()["code"]) == (503, "not_leader")
    assert (await ask(address, "GET", "/v1/status?consistency=perhaps", None, **field)).status == 400


@pytest.mark.parametrize(
    ("fields", "is_confined"),
    [
        ("privileged: true", False),
        ("cap_add: [SYS_ADMIN]", False),
        ("cap_add: [ALL]", False),
        ("network_mode: host", False),
        ("security_opt: [seccomp=unconfined]", False),
        ("security_opt: [no-new-privileges], sysctls: {net.core.somaxconn: 9}", True),
        ("volumes: ['/srv:/srv:ro']", False),
        ("cap_drop: [ALL], cap_add: [NET_BIND_SERVICE], tmpfs: [/run]", True),
    ],
)
async def test_project_token_cannot_administer_nodes(
    address: Address, control: FakeControl, fields: str, *, is_confined: bool
) -> None:
    async def deploy(*projects: str) -> Answer:
        token = control.access.add("ci", ApiRole.DEPLOYER, *projects).text
        body = f"services: {{new: {{image: 'c:1', {fields}}}}}".encode()
        return await ask(
            address,
            "POST",
            "/v1/deploys?project=shop",
            body,
            authorization=f"Bearer {token}",
            content_type="application/yaml",
        )

    answer = await deploy("shop")
    assert (ServiceId("shop/new") in control.specs) == is_confined
    assert is_confined or (answer.status == 403 and b"requires an admin" in answer.body)
    assert (await deploy()).status < 300


@pytest.mark.parametrize(("projects", "status"), [(("pr",), 403), (("shop",), 403), (("pr", "shop"), 202), ((), 202)])
async def test_copy_needs_a_token_for_its_source(address, control, projects, status):
    token = control.access.add("ci", ApiRole.DEPLOYER, *projects).text
    spec = b'{"name": "web", "project": "pr", "source": {"type": "container", "image": "c:1"}}'
    body = b'{"specs": [%s], "copy": {"source": "shop"}}' % spec
    answer = await ask(
        address, "POST", "/v1/deploys", body, authorization=f"Bearer {token}", content_type="application/json"
    )
    assert (answer.status, ServiceId("pr/web") in control.specs) == (status, status == 202)
