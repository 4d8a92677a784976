"""A browser on a team member's machine, which reaches the test hosts at the dashboard's domain."""

import contextlib

from tests.support.browser import running_browser
from tests.support.hosts.network import entered
from tests.system.dashboard.page import Page

DOMAIN = "orca.example.test"
URL = f"https://{DOMAIN}/ui"


@contextlib.contextmanager
def team_browser(cluster):
    """Yield the login page of the first host. No interface appears in the browser's network, so it aborts nothing."""
    cluster.orca("domain", "dashboard", DOMAIN)
    resolver = f"--host-resolver-rules=MAP {DOMAIN} {cluster.hosts[0].address}, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
    with (
        entered(f"/run/netns/{cluster.client.name}"),
        running_browser(resolver, "--ignore-certificate-errors") as driver,
    ):
        page = Page(driver)
        page.load(URL)
        yield page
        assert page.problems() == []


def sign_in_as(cluster, page, name, role, *options):
    """Create an API token, sign in with it, and return it."""
    token = cluster.orca("token", "create", "--api", name, "--role", role, *options, "--json").json()["token"]
    page.see("h1")
    if page.texts(".account"):
        page.click("Sign out", within="aside")
    page.type("input[name=token]", token)
    page.click("Sign in")
    page.see(".account", f"token:{name}")
    return token


@contextlib.contextmanager
def domain_leading_to(cluster, host):
    """Cut the browser off from the first host, and send its next connections to `host`."""
    match = f"OUTPUT -d {cluster.hosts[0].address} -p tcp --dport 443"
    rules = (f"{match} -t nat -j DNAT --to {host.address}", f"{match} -j REJECT --reject-with tcp-reset")
    for rule in rules:
        cluster.client.run("iptables", "-A", *rule.split())
    yield
    for rule in rules:
        cluster.client.run("iptables", "-D", *rule.split())


@contextlib.contextmanager
def in_another_tab(page):
    """Hide the page behind a new tab."""
    driver = page.driver
    first = driver.current_window_handle
    driver.switch_to.new_window("tab")
    yield
    driver.close()
    driver.switch_to.window(first)
