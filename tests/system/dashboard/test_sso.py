"""Chromium signs in to the dashboard through a real provider."""

import pytest

from simulations.bench.browser import running_browser
from tests.support.daemon import running_node
from tests.support.oidc.provider import running_provider, sign_in_browser
from tests.support.waiting import until
from tests.system.dashboard.page import Page

pytestmark = [pytest.mark.medium, pytest.mark.browser, pytest.mark.oidc]


def test_sign_in_returns_to_its_page_survives_a_restart_and_ends_with_signing_out():
    with (
        running_node(needs_docker=False) as node,
        running_provider([f"http://127.0.0.1:{node.api}"]) as provider,
        running_browser() as driver,
    ):
        provider.configure(node.cli, node.file("provider.pem", provider.ca_pem))
        page = Page(driver)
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
