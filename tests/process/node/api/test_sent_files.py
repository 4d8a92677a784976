"""Service files that reach the API without their directory."""

import pytest

from orca.model.access.roles_and_ca_states import ApiRole
from tests.support.node.api.fake_node import FakeControl, spec
from tests.support.node.api.raw import ask, serving

DEPENDENT = '[[service]]\nname = "web"\nimage = "web:1"\ndepends_on = ["{}"]\n'


@pytest.fixture
async def control():
    made = FakeControl()
    made.specs = {one.id: one for one in (spec("cache", project="shop"), spec("vault", project="bank"))}
    made.revisions = dict.fromkeys(made.specs, 2)
    return made


@pytest.fixture
async def plan(control):
    token = control.access.add("ci", ApiRole.DEPLOYER, "shop").text
    async with serving(control, trusts_loopback=False) as addresses:

        async def send(text, query="", media="application/octet-stream"):
            headers = {"authorization": f"Bearer {token}", "content_type": media}
            return await ask(addresses.tcp[0], "POST", f"/v1/plan?{query}", text.encode(), **headers)

        yield send


@pytest.mark.parametrize(
    "text",
    [
        "\ufeff# a: comment\n" + DEPENDENT.format("cache"),
        "---\nname: bank\nservices:\n  web: {image: 'web:1', command: a=b}\n",
        '{"services": {"web": {"image": "web:1"}}}',
    ],
)
async def test_format_is_detected_and_the_chosen_project_is_the_only_one_that_changes(plan, text):
    reply = await plan(text, "project_name=shop")
    assert [service["service"] for service in reply.json()["services"]] == ["shop/web"]


async def test_project_is_only_a_default_and_project_name_must_match_a_service_file(plan):
    text = 'project = "shop"\n' + DEPENDENT.format("cache")
    assert (await plan(text, "project=shop--other")).json()["services"][0]["service"] == "shop/web"
    assert b"but project shop--other was chosen" in (await plan(text, "project_name=shop--other")).body


async def test_request_in_json_is_detected(plan):
    reply = await plan('{"specs": [{"name": 7}]}')
    assert reply.json()["error"]["message"].startswith("invalid request: `specs[0].name`: expected text")


async def test_text_that_another_site_could_send_is_rejected(plan):
    assert (await plan(DEPENDENT.format("cache"), "project=shop", "text/plain")).status == 415


async def test_error_does_not_list_the_services_of_a_project_that_the_caller_cannot_see(plan):
    assert b"cache" in (await plan(DEPENDENT.format("none"), "project=shop")).body
    reply = await plan('project = "bank"\n' + DEPENDENT.format("none"))
    assert (reply.status, b"vault" in reply.body) == (422, False)


@pytest.mark.parametrize(
    ("query", "status"),
    [("service=shop/cache&revision=2", 200), ("revision=1&service=shop/cache", 409), ("revision=2", 400)],
)
async def test_edit_needs_the_present_revision(plan, query, status):
    assert (await plan(DEPENDENT.format("cache"), f"project=shop&{query}")).status == status
