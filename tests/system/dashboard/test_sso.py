"""Chromium signs in to the dashboard through a real provider, and manages who has access."""

import json

import pytest

from tests.process.node.runtime.wasm.guests import HEAD, answer
from tests.support.browser import running_browser
from tests.support.daemon import running_node
from tests.support.http_client import fetch
from tests.support.oidc.provider import running_provider, sign_in_browser
from tests.support.waiting import until
from tests.system.dashboard.page import Page

pytestmark = [pytest.mark.browser, pytest.mark.oidc]
MARKUP = "<img src=x>/a"
WEB = '[[service]]\nname = "{name}"\nmodule = "web.wat"\nport = 80\ndomain = "{domain}"\n'


@pytest.fixture(scope="module")
def site():
    with (
        running_node(needs_docker=False) as node,
        running_provider([f"http://127.0.0.1:{node.api}"]) as provider,
        running_browser() as driver,
    ):
        provider.configure(node.cli, node.file("provider.pem", provider.ca_pem))
        yield node, provider, Page(driver)


def click_in_row(page, text, label):
    page.click(label, within=f"main//tr[td[1][contains(., '{text}')]]")


def create_token(page, kind, **fields):
    page.click(f"Create {kind} token")
    for name, value in fields.items():
        page.fill(f"dialog [name={name}]", value)
    page.click("Create", within="dialog")
    token = page.see("dialog .token", "orca-")
    page.confirm("Close")
    assert token not in page.driver.page_source
    return token


def add_webhook(node, token, name):
    body = {"project": "default", "repository": "https://localhost/a.git", "domain": "shop.test", "secret": "s" * 20}
    headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
    reply = fetch(node.api, "PUT", f"/v1/webhooks/{name}", body=json.dumps(body).encode(), headers=headers)
    assert reply.status == 200, reply.text


@pytest.fixture(scope="class")
def page(site):
    """A signed-in admin, on a node with two routes."""
    node, _, page = site
    node.file("web.wat", answer(HEAD))
    services = WEB.format(name="web", domain="shop.test") + WEB.format(name="any", domain="*.apps.test")
    node.cli("deploy", node.file("web.toml", services)).good()

    page.load(f"http://127.0.0.1:{node.api}/ui")
    page.click("Sign out", within="body")
    sign_in_browser(page, "admin")
    page.see(".account", "admin@example.com")
    yield page

    assert page.problems() == []
    page.driver.execute_script("localStorage.clear()")
    page.driver.execute_cdp_cmd("Network.clearBrowserCookies", {})


class TestAccessPage:
    """Each step leaves its state to the next, and the last one revokes the admin."""

    def test_only_a_route_with_one_host_name_is_a_link(self, page):
        page.go("/routes")
        page.see("td strong", "*.apps.test/")
        page.wait(lambda: page.texts("td strong a") == ["shop.test/"], "one route is a link")

    def test_rule_is_added_and_removed_and_its_name_stays_text(self, site, page):
        page.click("Access", within="aside")
        page.click("Add rule")
        page.type("dialog [name=name]", MARKUP)
        page.type("dialog [name=projects]", "pr-*\n")
        page.see("dialog [role=alert]", "takes no patterns")
        page.type("dialog [name=projects]", "blog, shop\n")
        page.see(".action-plan", "Nobody is signed out", MARKUP)
        page.confirm("Save rule")
        page.see("tr", MARKUP, "Viewer of blog, shop")

        click_in_row(page, MARKUP, "Remove")
        page.confirm("Remove")
        assert len(site[0].get("/v1/sso").json()["rules"]) == 3

    def test_revoked_token_disables_its_webhook_which_can_be_enabled_again(self, site, page):
        node = site[0]
        token = create_token(page, "API", name=MARKUP, role="deployer")
        add_webhook(node, token, "pushes")
        click_in_row(page, MARKUP, "Revoke")
        page.see(".action-plan", "pushes", "disables 1 webhook")
        page.confirm("Revoke")
        assert node.cli("--token", token, "ls").code != 0

        page.click("Enable")
        page.confirm("Enable")
        page.see("tr", "pushes", "Enabled", "admin@example.com")

        create_token(page, "join", note="spare")
        click_in_row(page, "spare", "Revoke")
        page.confirm("Revoke")
        page.see(".empty", "No join tokens")

    def test_revoking_a_person_lists_and_ends_all_of_their_access(self, site, page):
        node = site[0]
        create_token(page, "API", name="ci", projects="shop")
        create_token(page, "join")
        page.see("tr", "ci", "Viewer of shop")
        click_in_row(page, "group:admins", "Remove")
        page.see("dialog tr", "admin@example.com", "Signed out")
        page.see("dialog tr", "API token ci", "Keeps working")
        page.confirm("Cancel")

        click_in_row(page, "admin@example.com", "Revoke")
        for row in (("API token ci", "Revoked"), ("Join token", "Revoked"), ("Webhook pushes", "Disabled")):
            page.see("dialog tr", *row)
        page.confirm("Revoke")
        page.see("h1", "Sign in")
        assert node.get("/v1/api-tokens").json()["tokens"] == node.get("/v1/tokens").json()["tokens"] == []

        page.driver.execute_script("localStorage.clear()")
        page.load(f"http://127.0.0.1:{node.api}/ui#/access")
        page.see("tr", "pushes", "Disabled")
        click_in_row(page, "pushes", "Remove")
        page.confirm("Remove")
        page.see(".empty", "No webhooks")


def test_sign_in_returns_to_its_page_survives_a_restart_and_ends_with_signing_out(site):
    node, provider, page = site
    driver = page.driver
    url = f"http://127.0.0.1:{node.api}/ui"

    page.load(f"{url}/sso?state=other&error=planted")
    assert "planted" not in page.see("[role=alert]", "did not begin in this tab")
    sign_in_browser(page, "nobody")
    page.see("[role=alert]", "no such account")
    sign_in_browser(page, "stranger")
    page.see("[role=alert]", "No rule gives stranger@example.com")

    page.go("#/nodes")
    sign_in_browser(page, "viewer")
    page.see(".account", "viewer@example.com")
    assert driver.current_url == f"{url}#/nodes"

    provider.stop()
    node.stop()
    node.start()
    page.load(url)
    page.see(".account", "viewer@example.com")

    page.click("Sign out", within="body")
    until(lambda: not node.get("/v1/api-tokens").json()["tokens"], "the session is revoked")
    record = node.get("/v1/audit?actor=sso:viewer").json()["records"][-1]
    assert (record["action"], record["origin"].endswith("(dashboard)")) == ("revoke_api_token", True)

    page.click("Continue with single sign-on")
    page.see("[role=alert]", "Cannot reach the sign-in provider")
    assert page.problems() == []
