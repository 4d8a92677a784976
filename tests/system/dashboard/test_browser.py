"""Headless Chromium drives the dashboard of three real nodes, which require a token and share one Docker engine."""

import contextlib
import json
import os
import pwd
import secrets
import shutil
import subprocess
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from zoneinfo import ZoneInfo

import pytest
import trio
from selenium.webdriver.common.keys import Keys

from node.app_data.pool.prerequisites import missing_prerequisite
from node.app_data.replication.shipping import HISTORY_CHECK_S
from orca.client import discover_node, open_client
from orca.repl.cluster_cache import fetch_state
from tests.process.node.alerts.summaries.endpoint import answering
from tests.process.node.runtime.wasm.guests import exiting
from tests.support.browser import running_browser
from tests.support.http_client import fetch
from tests.support.images import docker, ensure_image, remove_by_label
from tests.support.local_cluster import Cluster, Peer
from tests.support.node.api.fake_model import restated
from tests.support.oidc.provider import running_provider, sign_in_browser
from tests.support.waiting import WaitTimeoutError, pause, until
from tests.system.dashboard import separate_hosts
from tests.system.dashboard.api_examples import check_examples
from tests.system.dashboard.page import Page
from tests.system.dashboard.shop import LICENSE, POOL_CONFIG, SERVICES, Shop, unmount_pools

pytestmark = [pytest.mark.browser, pytest.mark.docker]

CONFIG = '[api]\ntrust_loopback = false\n[ai.summary]\nurl = "{url}"\nmodel = "large"\n' + POOL_CONFIG
SERVE = "mkdir -p /tmp/www && exec httpd -f -p 8080 -h /tmp/www"
MARKUP = "<img src=x onerror=window.injected=1><script>window.injected=1</script>"
IS_INJECTED = "return Boolean(window.injected || document.querySelector('main img, main script, dialog img'))"
ZONE = "Australia/Adelaide"
"""The browser's time zone in the project's steps. It is no whole number of hours from UTC, and changes its clocks."""
PLAN_IN_UTC = """const plan = document.querySelector(".action-plan").cloneNode(true);
plan.querySelectorAll("time").forEach((time) => time.replaceWith(time.dateTime));
return [...plan.querySelectorAll("th, td, li")].map((part) => part.textContent).join(" ")"""
BUILT_PREVIEW = """
services:
  app: {build: ., command: [sh, -c, "echo began; sleep 999"], stop_grace_period: 0s}
"""
SESSION = "return localStorage.getItem('orca.session')"


class DockerPeer(Peer):
    """Runs containers, and is administered through its Unix socket."""

    def up_command(self):
        return [word for word in super().up_command() if word != "--no-docker"]

    def environ(self):
        return {**super().environ(), "ORCA_NODE": f"unix:{self.data / 'api.sock'}"}

    def wait_up(self, timeout_s=60):
        until(self.answers, f"the API of {self.name} responds", timeout_s)
        self.token = ""

    def make_token(self, uses=1):
        def create():
            done = self.cli("token", "create", "--uses", str(uses), "--json")
            return done.code == 0 and done.json()["token"]

        return until(create, "a join token is created")

    def read(self, *words):
        return self.cli(*words, "--json").good().json()


@dataclass
class Bed:
    nodes: list[DockerPeer]
    image: str

    @property
    def first(self):
        return self.nodes[0]

    @property
    def url(self):
        return f"http://127.0.0.1:{self.first.api}/ui"

    def service_file(self, name, script=SERVE, extra=""):
        command = json.dumps(["sh", "-c", script])
        return f'[[service]]\nname = "{name}"\nimage = "{self.image}"\npull = "never"\ncommand = {command}\n{extra}\n'

    def deploy(self, *parts, **named):
        self.first.cli("deploy", self.first.file("service.toml", self.service_file(*parts, **named))).good()

    def token(self, name, role, *options):
        return self.first.read("token", "create", "--api", name, "--role", role, *options)["token"]

    def post(self, token, path, body):
        headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
        return fetch(self.first.api, "POST", f"/v1/{path}", body=json.dumps(body).encode(), headers=headers)

    def audit(self):
        return {(one["actor"], one["action"], one["result"]) for one in self.first.read("audit")["records"]}


@pytest.fixture(scope="module")
def endpoint():
    with answering() as running:
        running.says = lambda prompt: f"{restated(prompt)} It lost 99 disks."
        yield running


@pytest.fixture(scope="module")
def bed(tmp_path_factory, endpoint):
    directory = tmp_path_factory.mktemp("web")
    cluster = Cluster(directory, 0)
    for name in ("n1", "n2", "n3"):
        (directory / name).mkdir()
        config = CONFIG.format(url=endpoint.url)
        cluster.nodes.append(DockerPeer(directory / name, name=name, config=config, program=separate_hosts.PROGRAM))
    with contextlib.ExitStack() as stack:
        image = ensure_image(f"orca-test-dashboard:{secrets.token_hex(6)}")
        stack.callback(docker, "rmi", "--force", image)
        labels = []
        stack.callback(lambda: [remove_by_label(label) for label in labels])
        stack.callback(unmount_pools, directory)
        stack.callback(cluster.kill_all)
        cluster.start()
        first = cluster.nodes[0]
        labels.append(f"orca.cluster={first.read('status')['cluster']}")
        until(lambda: first.read("quorum")["voters_alive"] == 3, "three nodes vote")
        yield Bed(cluster.nodes, image)


@pytest.fixture(scope="module")
def driver():
    with running_browser() as running:
        yield running


@pytest.fixture
def page(bed, driver):
    """The login page of a browser without a session. The test fails on any script error or policy violation."""
    made = Page(driver)
    driver.get("about:blank")
    origin = bed.url.removesuffix("/ui")
    driver.execute_cdp_cmd("Storage.clearDataForOrigin", {"origin": origin, "storageTypes": "local_storage"})
    made.problems()
    made.load(bed.url)
    made.see("h1", "Sign in")
    yield made
    assert made.problems() == []


@pytest.fixture
def admin(bed, page):
    page.load(bed.first.read("web")["url"])
    page.see("h1", "Overview")
    return page


def sign_in(page, token):
    page.type("input[name=token]", token)
    page.click("Sign in")
    page.see(".account", "token:")


def deploy_in_browser(page, text, *planned):
    page.click("Deploy", within="aside")
    page.type("textarea", text)
    page.click("Preview plan")
    page.see(".plan", *planned)
    page.click("Deploy")
    page.confirm("Deploy")


def add_and_change_secret(page, name, value):
    page.click("Secrets", within="aside")
    page.click("Add secret")
    page.type("dialog [name=name]", name)
    page.type("dialog textarea", "first")
    page.confirm("Add")
    page.click("Change")
    page.type("dialog textarea", value)
    page.confirm("Change")


@pytest.mark.medium
def test_login_link_works_once_and_signing_out_ends_the_session(bed, page):
    link = bed.first.cli("web", "--no-open").good().out.strip()
    page.load(link)
    page.see(".account", pwd.getpwuid(os.getuid()).pw_name, "admin")
    assert "orca-login" not in page.driver.current_url
    assert page.driver.get_cookies() == []

    page.load(f"{bed.url}#/nodes")
    page.see(".page-header", "3 nodes, 3 voters")
    page.see("thead", "Disk")
    page.see("tr:has(td:nth-child(7) .meter)", "n1")
    page.see(".card", "If a node is lost", "n3", "the quorum holds")
    page.click("n2")
    page.see(".card", "If this node is lost", "no data is lost")
    page.click("Sign out", within="aside")
    page.see("h1", "Sign in")
    page.load(link)
    page.see(".notice", "expired or was already used")


def check_manual(page, link, heading):
    """The link opens that section in a new tab, in which the search works under the node's security policy."""
    driver = page.driver
    dashboard = driver.current_window_handle
    assert page.problems() == []
    page.click(link)
    (manual,) = page.wait(lambda: set(driver.window_handles) - {dashboard}, "the manual opens")
    driver.switch_to.window(manual)

    # Chromium aborts requests when a container starts, and unlike the dashboard, the manual does not load them again.
    def load_until(selector, text):
        def is_shown():
            with contextlib.suppress(WaitTimeoutError):
                return until(lambda: text in "".join(page.texts(selector)), f"{selector} has loaded", 15)
            return driver.refresh()

        page.wait(is_shown, f"{selector} shows {text}")

    load_until("h2:target", heading)
    page.type("input[name=q]", "needrestart\n")
    load_until("#mkdocs-search-results", "What is installed")
    assert [problem for problem in page.problems() if "Content Security Policy" in problem] == []
    driver.close()
    driver.switch_to.window(dashboard)


def check_plan_of_fix(page, text):
    page.see(".fix", text)
    page.click("Apply fix")
    page.see("dialog .action-plan", text)
    page.click("Cancel", within="dialog")
    page.see_none("dialog")


def test_deploy_break_read_the_alert_and_roll_back(bed, page):
    sign_in(page, bed.token("dana", "deployer"))
    page.click("Deploy", within="aside")
    page.type("textarea", '[[service]]\nname = "shop"\nimage = "x"\nreplicas = "many"\n')
    page.click("Preview plan")
    page.see("[role=alert]", "Line 4", "replicas")

    settings = 'replicas = 2\nport = 8080\ndomain = "shop.localhost"'
    deploy_in_browser(page, bed.service_file("shop", extra=settings), "shop", "Create", "Places")
    page.see(".page-header", "shop", "Healthy")
    page.go("/routes")
    page.see("tr", "shop.localhost", "Serving")

    crash = "echo 'FATAL: DATABASE_URL is not set' >&2; exit 3"
    deploy_in_browser(page, bed.service_file("shop", crash, settings), "Change", "DATABASE_URL")
    page.see(".page-header", "Degraded")
    page.click("Overview", within="aside")
    page.see(".tile", "Replicas", "2/3", "1 failing")
    page.see(".digest", "1 alert is firing now", "shop keeps restarting.")
    check_manual(page, "Troubleshooting: a replica crashes or is unhealthy", "A replica crashes or is unhealthy")
    page.click("Crash loop: shop")
    page.see(".card", "Impact", "shop")
    page.see(".headline", "shop")
    page.see(".card", "Evidence", "DATABASE_URL is not set", "changed source.command from", "Export Markdown")
    page.see(".card", "Log context", "DATABASE_URL is not set")
    summary = page.see(".headline", "Summary by the model large", "Currently, shop keeps restarting.")
    assert "99 disks" not in summary
    check_plan_of_fix(page, "revision 1")
    page.click("Silence")
    page.type("dialog input", "investigating")
    page.confirm("Silence")
    page.see(".page-header", "Silenced")

    page.go("/services/default/shop/revisions")
    page.see(".diff ins", "DATABASE_URL")
    page.see(".card", "Revision 2", "by token:dana")
    page.click("Roll back")
    page.click("Cancel", within="dialog")
    page.see_none("dialog")
    assert ("token:dana", "rollback_service", "ok") not in bed.audit()
    page.click("Roll back")
    page.confirm("Roll back")
    page.see(".page-header", "revision 3")
    page.click("Summary")
    page.see(".card", "Rollout", "Completed", "Revision 3", "2 ready")

    page.click("Scale")
    page.type("dialog input", "3")
    page.confirm("Scale")
    page.see(".legend", "3 ready")
    page.click("Metrics")
    page.see(".chart:has(path.line)", "shop.1", "iB")
    changes = {"sign_in", "put_services", "silence_alerts", "rollback_service", "scale_service"}
    assert {("token:dana", action, "ok") for action in changes} <= bed.audit()

    page.go("/alerts?resolved=1")
    page.see(".alert-list li", "Crash loop: shop", "Resolved")
    page.click("Crash loop: shop")
    page.see(".page-header", "Resolved")
    page.see(".headline", "DATABASE_URL")
    page.see(".timeline", "revision 2")
    page.see(".card", "Log context", "DATABASE_URL is not set")

    page.go("/services/default/shop")
    page.click("Remove")
    page.confirm("Remove")
    page.see("h1", "Services")


def test_limited_deployer_manages_a_project_its_secrets_and_its_toml(bed, page):
    value = "p\u00e4ss-4711\nsecond line"
    bed.first.cli("secrets", "set", "other/hidden", stdin=b"x").good()
    sign_in(page, bed.token("bea", "deployer", "--project", "blog"))
    add_and_change_secret(page, "key", value)
    page.see("tr", "key", "blog", "by token:bea")
    assert "hidden" not in page.see("table")

    settings = 'stop_timeout = 0\nenv = { KEY = "${secrets.key}", MODE = "draft" }\nfiles."/motd".text = "hello"'
    services = [
        bed.service_file("site", "sleep 999", settings),
        bed.service_file("feed", "sleep 999", "stop_timeout = 0"),
        bed.service_file("seed", "true", 'restart = "never"'),
    ]
    bed.first.cli("deploy", bed.first.file("blog.toml", "".join(services)), "--project", "blog").good()
    page.go("/services/blog/site/spec")
    page.see("pre", "[[service]]", "${secrets.key}")
    assert "ss-4711" not in page.driver.page_source
    page.click("Edit")
    page.click("Preview plan")
    page.see(".plan", "Unchanged")
    page.replace("textarea", "draft", "live")
    page.click("Preview plan")
    page.see(".plan", "Change", "live")
    assert page.texts(".change .key") == ["env.MODE"]
    page.click("Deploy")
    page.confirm("Deploy")
    page.see(".card", "Rollout", "Completed", "Revision 2")
    shown = bed.first.cli("exec", "blog/site", "--", "sh", "-c", 'echo "$MODE $KEY"; cat /motd').good().out
    assert shown == f"live {value}\nhello"

    page.click("Spec")
    page.click("Edit")
    page.replace("textarea", "live", "stale")
    page.click("blog")
    page.see(".page-header", "3 services", "Healthy")
    page.see("tr", "key", "blog/site")
    page.click("Stop all")
    page.see("dialog", "feed, site", "Jobs are left")
    page.confirm("Stop")
    page.see(".page-header", "Stopped")
    page.go("/services/blog/site/spec")
    page.click("Preview plan")
    page.see("[role=alert]", "stop", "token:bea")

    page.click("Projects", within="aside")
    page.see("tr", "blog", "Stopped")
    page.click("blog")
    page.click("Start all")
    page.confirm("Start")
    page.see("button:disabled", "Start all")
    page.click("Restart all")
    page.confirm("Restart")
    found = {one["name"]: one["revision"] for one in bed.first.read("ls", "--project", "blog")["services"]}
    assert found == {"feed": 2, "seed": 1, "site": 3}
    page.click("Remove")
    page.confirm("Remove")
    page.see(".empty", "No projects yet")
    page.click("Secrets", within="aside")
    page.click("Delete")
    page.confirm("Delete")
    page.see(".empty", "No secrets")
    page.go("/projects/other")
    page.see(".empty", "No access")
    page.click("Backups", within="aside")
    page.see(".empty", "Requires the admin role")


def test_line_from_before_two_deploys_and_a_restart_is_found_from_another_node(bed, admin):
    line = f"order 4711 failed (card) {MARKUP}"
    for output in (f"echo '{line}'", "seq 600", "echo third"):
        bed.deploy("orders", f"{output}; {SERVE}", 'port = 8080\nstop_timeout = 0\nplacement.node = "n2"')
    assert bed.nodes[1].stop() == 0
    admin.go("/logs?scope=default/orders&q=4711")
    admin.see(".notice", "n2")
    admin.see(".empty", "in the logs that could be searched")
    bed.nodes[1].start()

    found = until(lambda: bed.first.cli("logs", "orders", "--since", "1h", "--grep", "4711").out, "n2 responds")
    assert [one.endswith(line) for one in found.splitlines()] == [True]
    admin.type("input[type=search]", "FAILED (\n")
    admin.see(".log-line", "orders.1", "revision 1", line)
    assert admin.texts("mark") == ["failed ("]
    assert not admin.driver.execute_script(IS_INJECTED)

    admin.go("/logs?scope=default/orders&regex=1&q=(")
    admin.see("[role=alert]", "(")
    admin.type("input[type=search]", "^[0-9]+$\n")
    admin.see(".pager", "The newest 500 lines")
    admin.click("Load older")
    admin.see(".pager", "600 lines")
    assert admin.texts(".log-line .text") == [str(number) for number in range(1, 601)]
    admin.go("/logs?scope=default/orders&hours=custom&from=1000&to=2000")
    admin.see(".empty", "No lines found")


def test_runs_are_nested_and_a_service_without_a_ready_replica_is_down(bed, admin):
    bed.deploy("nightly", "exit 0", 'schedule = "0 3 1 1 *"')
    for _ in range(2):
        bed.first.cli("run", "--detach", "nightly").good()
    bed.first.cli("deploy", "--detach", bed.first.file("service.toml", bed.service_file("broken", "exit 3"))).good()
    admin.go("/services")
    admin.see("tr.nested", "nightly-", "Completed")
    assert len(admin.texts("tr.nested")) == 1
    admin.click("Show 2 runs")
    admin.wait(lambda: len(admin.texts("tr.nested")) == 2, "both runs are shown")
    admin.see("tr", "broken", "Down", "0/1")
    admin.go("/events?q=deployed")
    admin.see("tr", f"broken was deployed by {pwd.getpwuid(os.getuid()).pw_name}")
    bed.first.cli("rm", "--yes", "nightly", "broken").good()


def test_canary_is_promoted(bed, admin):
    settings = 'replicas = 2\nport = 8080\n[service.deploy]\nstrategy = "canary"\n[service.env]\nRELEASE = '
    bed.deploy("api", extra=settings + '"1"')
    deploy_in_browser(admin, bed.service_file("api", extra=settings + '"2"'), "Change", "RELEASE")
    admin.see(".page-header", "Awaiting promotion")
    admin.click("Promote")
    admin.confirm("Promote")
    admin.see(".card", "Rollout", "Completed", "Revision 2")


@pytest.mark.medium
def test_markup_stays_text_and_exec_works(bed, admin):
    script = f"echo '{MARKUP}'; echo 'plain line'; until test -e /tmp/go; do sleep 1; done; echo 'late line'; sleep 999"
    bed.deploy("noisy", script, f'volumes = ["notes:/notes"]\nenv = {{ NOTE = "{MARKUP}" }}')
    bed.first.cli("cordon", "n2", "--reason", MARKUP).good()
    for path, selector in (
        ("/nodes/n2", ".notice"),
        ("/services/default/noisy/spec", "pre"),
        ("/services/default/noisy/logs", ".log-line"),
    ):
        admin.go(path)
        admin.see(selector, MARKUP)
        assert not admin.driver.execute_script(IS_INJECTED)
    bed.first.cli("uncordon", "n2").good()

    admin.see(".log-line", "plain line")
    bed.first.cli("exec", "noisy", "--", "touch", "/tmp/go").good()
    admin.see(".log-line", "late line")
    admin.type("input[type=search]", "<IMG")
    admin.see(".pager", "1 of 3 lines match")
    assert admin.texts("mark") == ["<img"]

    admin.click("Exec")
    admin.click("Connect")
    admin.see("[role=status]", "Connected to noisy.1")
    admin.driver.switch_to.frame(0)
    admin.press("echo $((6 * 7))-$ORCA_SERVICE\n")
    admin.see(".xterm-rows", "42-default/noisy")
    admin.press("exit 5\n")
    admin.driver.switch_to.default_content()
    admin.see("[role=status]", "Exited with code 5")

    admin.go("/volumes")
    admin.see("tr", "notes", "In use", "noisy", "/notes")
    admin.see("td.number", "B")
    admin.go("/services/default/<img src=x>")
    admin.see(".empty", "<img src=x>", "not found")
    assert not admin.driver.execute_script(IS_INJECTED)


def test_backup_is_made_and_a_failure_is_shown(bed, admin, tmp_path):
    admin.click("Backups", within="aside")
    admin.see(".empty", "No backup repository")
    key, disk = bed.first.file("key", bed.first.cli("backup", "key", "--new").good().out), tmp_path / "disk"
    disk.mkdir()
    options = ("--recovery-key-file", key, "--every", "0", "--verify-every", "0")
    bed.first.cli("backup", "repository", str(disk), *options).good()
    admin.click("Back up now")
    admin.confirm("Back up")
    admin.see("tr", "Complete")

    admin.go("/projects/default")
    admin.see("tr", "Backup ", "Restore")
    admin.click("Restore")
    admin.see(".action-plan tr", "notes", "backup")
    admin.click("Cancel", within="dialog")
    admin.click("Backups", within="aside")

    disk.rename(tmp_path / "unmounted")
    admin.click("Back up now")
    admin.click("Back up", within="dialog")
    admin.see("dialog [role=alert]", "repository")
    bed.first.cli("backup", "repository", "off").good()


@pytest.mark.medium
def test_viewer_is_denied_changes_and_signed_out_when_revoked(bed, page):
    bed.deploy("docs", extra="replicas = 0")
    page.load(f"{bed.url}#/services/default/docs")
    sign_in(page, bed.token("vera", "viewer", "--project", "default"))
    page.see("h1", "docs")
    assert page.texts(".actions button:disabled") == ["Scale", "Restart", "Roll back", "Stop", "Remove"]

    page.driver.execute_script("document.querySelector('.actions button').disabled = false")
    page.click("Scale")
    page.type("dialog input", "2")
    page.click("Scale", within="dialog")
    page.see("dialog [role=alert]", "token:vera is a viewer")
    page.click("Cancel", within="dialog")
    assert [one["replicas"] for one in bed.first.read("status")["services"] if one["name"] == "docs"] == [0]
    page.click("Exec")
    page.see(".empty", "Requires the deployer role")
    page.go("/projects/default")
    page.see("button:disabled", "Add secret")
    assert page.texts(".actions button:disabled") == ["Restart all", "Stop all", "Start all", "Remove"]
    page.go("/nodes/n1")
    page.see(".actions button:disabled", "Drain")

    bed.first.cli("token", "revoke", "vera").good()
    page.see(".login .notice", "revoked")


@pytest.fixture(scope="class")
def shop(bed, driver):
    """A project with failover and one order, in a cluster with single sign-on."""
    if problem := missing_prerequisite():
        pytest.skip(f"needs a pool, but {problem}")
    with running_provider([bed.url.removesuffix("/ui")]) as provider:
        provider.configure(bed.first.cli, bed.first.file("provider.pem", provider.ca_pem))
        made = Shop(bed.first)
        made.deploy("v1")
        made.order("tea")
        driver.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": ZONE})
        yield made

    driver.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": ""})
    projects = {service["project"] for service in bed.first.read("status")["services"]}
    for project in sorted(projects & {"pr-7", "shop", "shop--staging", "staging", "tools"}):
        bed.first.cli("down", project, "--volumes", "--yes").good()


def open_shop(page, account):
    page.go("/projects/shop")
    sign_in_browser(page, account)
    page.see("h1", "shop")


def check_plan_is_that_of(bed, page, *command):
    """The dialog has the plan that the command prints, word for word."""
    page.see(".action-plan")
    printed = bed.first.cli(*command, "--dry-run").good().out.partition("without --dry-run")[0]
    assert page.driver.execute_script(PLAN_IN_UTC).lower().split() == printed.lower().split()


def counts_agree(bed, page):
    """Compare the page's subtitle with the shell's toolbar, and with the stream that `orca top` shows."""

    async def read_counts():
        async with open_client(discover_node(None, bed.first.environ())) as client:
            toolbar = await fetch_state(client)
            async with client.watch_services() as replies:
                return {toolbar.services_text, (await anext(replies)).counts.text}

    return trio.run(read_counts) == {page.see(".page-header p", "unhealthy").partition(" · ")[0]}


def break_two_workers(bed):
    for code, name in enumerate(("mailer", "indexer"), start=3):
        bed.first.file(f"{name}.wat", exiting(code))
        text = f'[[service]]\nname = "{name}"\nmodule = "{name}.wat"\nrestart = "always"\n'
        bed.first.cli("deploy", "--detach", "--project", "tools", bed.first.file("tools.toml", text)).good()


@pytest.mark.oidc
class TestLifeOfAProject:
    """Each step leaves the shop to the next."""

    def test_user_signs_in_sees_the_failing_release_first_restores_and_undoes_that(self, bed, shop, page):
        def alerts_under_traffic(*subjects):
            assert {shop.visit().status for _ in range(3)} == {500}
            shown = page.texts(".alert-list .name")
            return all(subject in " ".join(shown) for subject in subjects) and shown

        shop.deploy("v2", status=500)
        shop.order("cake")
        shop.expect("v2", ["tea", "cake"])
        sign_in_browser(page, "deployer")
        page.see(".account", "sso:deployer@example.com")
        page.wait(lambda: alerts_under_traffic("shop/web"), "the release raises an alert")
        break_two_workers(bed)
        shown = page.wait(lambda: alerts_under_traffic("mailer", "indexer"), "newer alerts fire")
        assert shown[0].endswith("shop/web")
        page.see(".alert-list li:first-child", "All requests fail")

        page.click("Services", within="aside")
        page.wait(lambda: counts_agree(bed, page), "top, the shell and the dashboard count the same")

        page.click("Projects", within="aside")
        page.click("shop")
        page.see(".page-header", "3 services, 1 unhealthy")
        page.click("Restore to before")
        page.see(".action-plan", "shop/orders", "shop/web returns to revision 1")
        check_plan_is_that_of(bed, page, "restore", "shop", "--before-deploy", "2")
        page.confirm("Restore")
        page.see(".notice", "by sso:deployer@example.com", "the data is restored")
        shop.expect("v1", ["tea"])

        page.click("Undo restore")
        check_plan_is_that_of(bed, page, "restore", "shop", "--undo")
        page.confirm("Undo restore")
        shop.expect("v2", ["tea", "cake"])

    def test_node_denies_every_action_to_a_viewer_and_to_the_token_of_another_project(self, bed, shop, page):
        open_shop(page, "viewer")
        for label in ("Redo", "Roll back", "Restore to a time", "Switch over", "Start a preview", "Run now"):
            page.see("button:disabled", label)
        page.driver.execute_script(
            "const undo = document.querySelector('.notice button'); undo.disabled = false; undo.click()"
        )
        page.see("dialog [role=alert]", "sso:viewer@example.com is a viewer")

        for secret in (page.driver.execute_script(SESSION), bed.token("tools", "deployer", "--project", "tools")):
            for path, body in (
                ("projects/shop/restore", {"is_undo": True}),
                ("projects/shop/rollback", {}),
                ("projects/shop/switchover", {}),
                ("projects/shop/previews", {"name": "tools"}),
                ("services/shop/report/run", {}),
            ):
                assert bed.post(secret, path, body).status == 403, path
        shop.expect("v2", ["tea", "cake"])

    def test_rollback_applies_only_the_plan_that_was_shown(self, bed, shop, page):
        shop.deploy("v3")
        open_shop(page, "deployer")
        page.click("Roll back")
        page.see(".action-plan", "web-v2")
        shop.deploy("v4")
        page.click("Roll back", within="dialog")
        page.see("dialog [role=alert]", "no longer do what its plan showed")
        shop.expect("v4", ["tea", "cake"])

        page.click("Show plan", within="dialog")
        check_plan_is_that_of(bed, page, "rollback", "shop/")
        page.confirm("Roll back")
        shop.expect("v3", ["tea", "cake"])

    def test_time_of_a_restore_is_read_in_the_zone_of_the_browser(self, bed, shop, page):
        open_shop(page, "deployer")
        page.see(".time-axis")
        page.driver.execute_script("document.querySelector('.time-axis [title*=\"before deploy 2\"]').click()")
        page.see(".action-plan", "deploy 1 ran then")
        page.click("Cancel", within="dialog")

        page.click("Restore to a time")
        for unclear, problem in (("2025-04-06T02:30", "occurs twice"), ("2025-10-05T02:30", "does not exist")):
            page.fill("dialog [name=time]", unclear)
            page.click("Show plan", within="dialog")
            page.see("dialog [role=alert]", problem)

        now = datetime.now(ZoneInfo(ZONE)).replace(microsecond=0)
        # A plan names the last time up to `now` at which the owner has looked for writes, so let that settle.
        pause(HISTORY_CHECK_S + 1)
        page.fill("dialog [name=time]", f"{now:%Y-%m-%dT%H:%M:%S}")
        page.click("Show plan", within="dialog")
        check_plan_is_that_of(bed, page, "restore", "shop", "--at", now.isoformat())
        shown = page.driver.find_element("css selector", ".action-plan time")
        instant = datetime.fromisoformat(shown.get_attribute("datetime"))
        assert f"{instant.astimezone(now.tzinfo):%H:%M:%S} GMT+" in shown.text

        page.fill("dialog select", "UTC")
        page.see_none(".action-plan")
        page.click("Show plan", within="dialog")
        page.see("dialog [role=alert]", "has yet to come")

    def test_admin_switches_over_runs_the_schedule_and_reads_the_audit_log(self, bed, shop, page):
        open_shop(page, "admin")
        standby = next(view for view in shop.failover()["standbys"] if view["is_synchronous"])
        page.click("Switch over")
        page.fill("dialog select", standby["node"])
        page.click("Show plan", within="dialog")
        check_plan_is_that_of(bed, page, "switchover", "shop/", "--to", standby["node_name"])
        page.confirm("Switch over")
        page.see("tr", standby["node_name"], "Owner")
        shop.expect("v3", ["tea", "cake"])

        page.see(".card", "Schedule of shop/report", "Europe/Berlin", "29 Feb", "13:00:00", "No runs yet")
        page.click("Run now")
        page.confirm("Run now")
        page.see("tr", "Completed", "sso:admin@example.com")
        page.see(".page-header", "3 services")
        page.click("Log")
        page.see(".log-line", "report sent")

        page.click("Audit log", within="aside")
        page.see("tr", "sso:deployer@example.com", "restore_project", "ok")
        page.type("input[name=actor]", "viewer@")
        page.see("tbody tr:first-child", "sso:viewer@example.com")
        page.see("tr", "restore_project", "forbidden")

    def test_preview_has_a_copy_of_the_data(self, shop, page):
        open_shop(page, "deployer")
        page.click("Start a preview")
        page.type("dialog [name=name]", "staging\n")
        page.see("dialog [role=alert]", "secret license")
        page.driver.find_element("name", "copies_secrets").click()
        page.click("Show plan", within="dialog")
        page.see(".action-plan", "staging.store.shop.test", "secrets: license")
        assert LICENSE not in page.driver.page_source
        page.confirm("Start preview")

        page.see(".notice", "Preview of shop")
        page.see(".card", "Schedule of staging/report", "Only on request")
        shop.expect("v3", ["tea", "cake"], prefix="staging.")
        shop.order("trial", prefix="staging.")
        shop.expect("v3", ["tea", "cake"])
        page.go("/projects/shop")
        page.see(".card", "Previews", "staging", "Healthy")

    def test_team_starts_extends_and_removes_a_preview_with_its_limited_token(self, bed, shop, page):
        token = bed.token("team", "deployer", "--project", "shop")
        sign_in(page, token)
        page.see("tr", "shop", "Protected", "Never")
        page.see(".node-card .chip", "shop/web.1")
        link = page.driver.find_element("link text", "www.shop.test/")
        assert link.get_attribute("href") == f"http://www.shop.test:{bed.first.ingress}/"
        page.go("/projects/shop")
        page.click("Start a preview")
        page.type("dialog [name=name]", "trial\n")
        page.see("dialog [role=alert]", "shop--LABEL")
        page.click("Cancel", within="dialog")

        page.click("Start a preview")
        page.driver.find_element("name", "copies_secrets").click()
        page.click("Show plan", within="dialog")
        page.confirm("Start preview")
        page.see("tr", "shop--staging/orders")
        page.see("button:disabled", "Start a preview")
        shop.expect("v3", ["tea", "cake"], prefix="shop--staging.")
        page.go("/projects/staging")
        page.see(".empty", "No access")

        team = partial(bed.nodes[1].cli, "--token", token)
        services = SERVICES.format(release="v4").replace('"shop"', '"shop--staging"')
        deploy = ("deploy", bed.first.file("preview.toml", services))
        team(*deploy, "--expires", "5d").good()
        shop.expect("v4", ["tea", "cake"], prefix="shop--staging.")
        assert "deleted volume shop--staging/orders" in team("down", "shop--staging", "--volumes", "--yes").good().out
        assert "--data-from shop" in team(*deploy).err

    def test_team_builds_a_preview_and_loses_its_name_to_a_later_project(self, bed, shop, tmp_path):
        token = bed.token("pipeline", "deployer", "--project", "shop")
        team = partial(bed.first.cli, "--token", token)
        (tmp_path / "Dockerfile").write_text(f"FROM {bed.image}\nENV BRANCH=pr-8\n")
        (tmp_path / "compose.yaml").write_text(BUILT_PREVIEW)
        compose = str(tmp_path / "compose.yaml")
        team("secrets", "set", "shop--pr-8/key", stdin=b"k3y").good()
        try:
            # Nodes that share a host cannot all write the firewall rules that seal a preview.
            team("deploy", compose, "-p", "shop--pr-8", "--data-from", "shop", "--allow", "outgoing").good()
            for node in bed.nodes:
                shown = node.cli("--token", token, "exec", "shop--pr-8/app", "--", "sh", "-c", "echo $BRANCH").good()
                assert shown.out == "pr-8\n"
                assert "began" in node.cli("--token", token, "logs", "shop--pr-8/app").good().out
            team("down", "shop--pr-8", "--volumes", "--yes").good()

            bed.first.cli("deploy", compose, "-p", "shop--pr-8").good()
            assert "shop--pr-8" not in team("ls").good().out
            assert bed.post(token, "services/shop--pr-8/app/stop", {}).status == 403
        finally:
            bed.first.cli("down", "shop--pr-8", "--volumes", "--yes")
            subprocess.run(["docker", "rmi", "--force", "shop--pr-8-app"], capture_output=True, check=False)

    @pytest.mark.skipif(not (shutil.which("curl") and shutil.which("jq")), reason="needs curl and jq")
    def test_api_examples_of_the_manual_work(self, bed, shop):
        check_examples(shop, bed.token("script", "admin"), "v3", ["tea", "cake"])

    def test_repeated_request_is_applied_once(self, bed, shop):
        token = bed.token("retrier", "deployer", "--project", "shop")
        digest = bed.first.read("rollback", "shop/", "--dry-run")["digest"]
        for path, fields in (("services/shop/report/run", {}), ("projects/shop/rollback", {"plan": digest})):
            first, second = (bed.post(token, path, {"request_id": path, **fields}).json() for _ in range(2))
            assert first["changes"] == second["changes"] != []


def test_keyboard_theme_and_phone_width(admin):
    admin.press("ge")
    admin.see("h1", "Events")
    admin.press("/")
    admin.press("member.joined")
    admin.wait(lambda: admin.driver.current_url.endswith("#/events?q=member.joined"), "the search is in the URL")
    admin.press(Keys.ESCAPE)
    background = "return getComputedStyle(document.body).backgroundColor"
    before = admin.driver.execute_script(background)
    admin.press("t")
    assert admin.driver.execute_script(background) != before

    phone = {"width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": False}
    admin.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", phone)
    try:
        titles = ("Overview", "Projects", "Services", "Nodes", "Routes", "Volumes", "Secrets", "Logs", "Audit log")
        for title in (*titles, "Access", "Deploy"):
            admin.click("Menu", within="header")
            admin.click(title, within="aside")
            admin.see("h1", title)
            admin.see_none("[aria-busy]")
            assert admin.driver.execute_script("return document.documentElement.scrollWidth") <= 390, title
    finally:
        admin.driver.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})


def test_page_recovers_from_a_file_that_failed_to_load(admin):
    admin.driver.execute_cdp_cmd("Network.enable", {})
    admin.driver.execute_cdp_cmd("Network.setBlockedURLs", {"urls": ["*/pages/volumes.js", "*/healthz"]})
    try:
        admin.click("Volumes", within="aside")
        admin.see("[role=alert]", "Cannot load this page")
        admin.wait(lambda: not admin.driver.execute_script("return window.isRecovering"), "the page gives up")
        admin.click("Overview", within="aside")
        admin.see("h1", "Overview")
    finally:
        admin.driver.execute_cdp_cmd("Network.setBlockedURLs", {"urls": []})
    admin.click("Volumes", within="aside")
    admin.see("h1", "Volumes")


def test_drain_a_lost_node_and_a_lost_connection_are_shown(bed, admin):
    """Runs last, because it kills nodes."""
    admin.go("/nodes/n3")
    admin.click("Drain")
    admin.confirm("Drain")
    admin.see(".page-header", "Draining")

    admin.click("Overview", within="aside")
    admin.see(".tile", "Nodes", "3/3")
    bed.nodes[2].kill()
    admin.see(".node-card", "n3", "Failed")
    admin.see(".tile", "Voters", "2/3")
    admin.see(".alert-list", "Node failed: n3")
    admin.click("Node failed: n3")
    admin.see(".card", "Impact", "Root node", "n3")
    admin.click("Overview", within="aside")

    bed.first.kill()
    admin.see(".banner", "Connection to n1 lost", "old")
    admin.see(".connection", "Disconnected")
    admin.see(".node-card", "n2")
