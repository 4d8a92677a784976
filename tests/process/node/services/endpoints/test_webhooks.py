"""A webhook keeps its secret, and a project token cannot access the webhooks of other projects."""

from collections.abc import AsyncGenerator

import msgspec
import pytest

from consensus.state.cluster import Outcome
from consensus.state.commands import CreateApiToken
from consensus.state.commands.base import SCHEMA
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.ids import RequestId
from orca.model.spec.service import RouteSpec
from tests.process.node.services.git.test_webhook_listener import HOOK
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.state.command_builders import done
from tests.support.node.api.fake_node import FakeControl
from tests.support.node.api.raw import Answer, ask, serving
from tests.unit.consensus.state.test_secret_users import cluster_with


class Served:
    """`shop` has a domain and a webhook; `blog` has the wildcard around that domain."""

    address: tuple[str, int]

    def __init__(self) -> None:
        self.control = FakeControl()
        for project, domain in (("shop", HOOK.domain), ("blog", "*.example")):
            self.control.admitted.put(make_spec(project=project, routes=(RouteSpec(domain=domain),)))
        self.state = self.control.admitted.state
        sealed = cluster_with(HOOK.secret).state
        self.state.secrets, self.state.data_keys = sealed.secrets, sealed.data_keys
        self.state.nodes.update(sealed.nodes)
        self.state.webhooks[HOOK.id] = HOOK
        self.control.secrets.values[HOOK.secret] = b"first"

    async def call(self, project: str, method: str, name: str, **fields: str) -> Answer:
        token = self.control.access.add(project, ApiRole.DEPLOYER, project).text
        wish = {"project": project, "repository": HOOK.repository, "secret": "s" * 16, **fields}
        body = msgspec.json.encode(wish) if fields else None
        return await ask(self.address, method, f"/v1/webhooks/{name}", body, authorization=f"Bearer {token}")


@pytest.fixture
async def served() -> AsyncGenerator[Served]:
    made = Served()
    async with serving(made.control, trusts_loopback=False) as addresses:
        made.address = addresses.tcp[0]
        yield made


async def test_rejected_or_repeated_create_sets_no_secret(served: Served) -> None:
    served.state.requests[RequestId("again")] = Outcome(revision=served.state.revision)
    assert (await served.call("shop", "PUT", "shop", domain=HOOK.domain)).status == 409
    assert (await served.call("shop", "PUT", "new", domain=HOOK.domain, credentials="none")).status == 404
    assert (await served.call("shop", "PUT", "shop", domain=HOOK.domain, request_id="again")).status == 200
    assert (await served.call("blog", "PUT", "shop", domain="blog.example", request_id="again")).status == 409
    assert served.control.secrets.values == {HOOK.secret: b"first"}


@pytest.mark.parametrize(
    ("own", "callers", "limits"),
    [("", "", ""), ("shop", "", "shop"), ("", "shop", "shop"), ("bank shop", "blog shop", "shop")],
)
async def test_enabled_webhook_exceeds_neither_its_own_limits_nor_the_callers(served, own, callers, limits):
    served.state.schema = SCHEMA
    served.state.nodes = {key: msgspec.structs.replace(node, schema=SCHEMA) for key, node in served.state.nodes.items()}
    served.state.webhooks[HOOK.id] = msgspec.structs.replace(HOOK, is_disabled=True, projects=tuple(own.split()))
    assert (await served.call("blog", "POST", "shop/enable")).status == 404

    done(
        served.control.admitted, CreateApiToken, token="heir", name="heir", secret_hash=bytes(32), role=ApiRole.DEPLOYER
    )
    token = served.control.access.add("heir", ApiRole.DEPLOYER, *callers.split()).text
    reply = await ask(served.address, "POST", "/v1/webhooks/shop/enable", None, authorization=f"Bearer {token}")
    assert reply.status == 200, reply
    expected = msgspec.structs.replace(HOOK, created_by="token:heir", projects=tuple(limits.split()))
    assert served.state.webhooks[HOOK.id] == expected


async def test_limited_token_neither_learns_nor_uses_what_other_projects_have(served: Served) -> None:
    assert b"available: none" in (await served.call("blog", "DELETE", "nope")).body
    assert (await served.call("blog", "DELETE", "shop")).status == 404
    unknown = await served.call("blog", "PUT", "new", domain="nowhere.test")
    assert b"*.example" in unknown.body
    assert b"shop" not in unknown.body
    assert b"none of your services" in (await served.call("blog", "PUT", "new", domain=HOOK.domain)).body
