"""What one node cannot show, with WordPress on three hosts. Each step leaves the cluster to the next."""

import pytest

from tests.support.apps.failover import make_owner, set_failover, wait_for_protection
from tests.support.apps.images import push_app_image
from tests.support.apps.sites import Blog, visited
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.system.dashboard.team_browser import domain_leading_to, in_another_tab, sign_in_as, team_browser

pytestmark = [pytest.mark.steps, pytest.mark.browser]

PRINTER = """
project = "tools"

[[service]]
name = "printer"
image = "python:3.11-slim"
command = ["sh", "-c", "echo ready; exec sleep infinity"]
replicas = 2
stop_timeout = 0
"""


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, has_registry=True) as running:
        push_app_image(running.registry, "mariadb:10")
        yield running


@pytest.fixture(scope="module")
def blog(cluster):
    site = Blog(cluster)
    set_failover(site)
    with cluster.placing_on(cluster.hosts[1]):
        site.install()
    make_owner(site, cluster.hosts[1])
    return site


@pytest.fixture(scope="module")
def page(cluster, blog):
    """A session on n1, where none of the replicas runs."""
    cluster.orca("cordon", "n1")
    cluster.hosts[0].deploy(PRINTER)
    cluster.orca("uncordon", "n1")
    assert {replica.host.name for replica in cluster.ready_replicas("tools/printer")} == {"n2", "n3"}

    with team_browser(cluster) as opened:
        sign_in_as(cluster, opened, "ann", "admin")
        opened.see(".connected-node", "n1")
        yield opened


def print_numbers(replica, first, last):
    script = f"seq -f '{replica.host.name} %g' {first} {last} > /proc/1/fd/1"
    replica.host.docker("exec", replica.container["Id"], "sh", "-c", script)


def test_hidden_log_catches_up_with_every_node_and_with_a_replaced_replica(cluster, page):
    replicas = cluster.ready_replicas("tools/printer")
    page.go("/services/tools/printer/logs")
    for replica in replicas:
        print_numbers(replica, 1, 3)
    page.see(".pager", "8 lines", "Following")
    page.driver.execute_script("document.onvisibilitychange = () => (window.wasHidden ||= document.hidden)")

    with in_another_tab(page):
        for replica in replicas:
            print_numbers(replica, 4, 900)
        cluster.orca("restart", "--fresh", "tools/printer")
    assert page.driver.execute_script("return window.wasHidden")

    page.see(".pager", "1,804 lines", "Following")
    for name in ("n2", "n3"):
        page.type("input[type=search]", name)
        page.wait(lambda name=name: page.texts(".log-line .text")[-1:] == [f"{name} 900"], "the filter applies")
        assert page.texts(".log-line .text") == [f"{name} {number}" for number in range(1, 901)]


def test_terminal_runs_commands_only_in_the_replica_that_is_chosen(cluster, page):
    replicas = cluster.ready_replicas("tools/printer")
    page.click("Exec")
    for number, replica in enumerate(replicas):
        allocation = replica.container["Config"]["Labels"]["orca.allocation"]
        page.see("option", f"on {replica.host.name}")
        page.fill("[aria-label=Replica]", allocation)
        page.see("[role=status]", "Disconnected from printer." if number else "Not connected")
        page.click("Connect")
        page.see("[role=status]", "Connected to printer.")
        page.driver.switch_to.frame(0)
        page.press(f"touch /tmp/typed-{number}; echo $((6 * 7))\n")
        page.see(".xterm-rows", "42")
        page.driver.switch_to.default_content()

    for number, replica in enumerate(replicas):
        assert replica.host.docker("exec", replica.container["Id"], "ls", "/tmp").split() == [f"typed-{number}"]


def test_snapshot_on_another_node_is_downloaded_and_its_disk_is_shown(blog, page, tmp_path):
    page.driver.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(tmp_path)})
    blog.prepare(2)
    blog.shell("orca deploy").good()
    page.go("/projects/blog")
    page.click("Files")
    page.fill("dialog select", "wordpress")
    page.type("dialog input[type=search]", "wp-login")
    page.click("Download", within="dialog//tr[contains(., 'wp-login.php')]")
    wait_for((tmp_path / "wp-login.php").exists, "the file is saved")
    assert (tmp_path / "wp-login.php").read_text() == blog.execute("wordpress", "cat wp-login.php")

    page.go("/nodes/n3")
    page.see(".card", "Disk use", "Standby copy")


def test_switchover_and_drain_move_the_blog_as_planned_and_lose_no_write(cluster, blog, page):
    drained = cluster.hosts[2]
    wait_for_protection(blog)
    with visited([blog]):
        page.go("/projects/blog")
        page.click("Switch over")
        page.fill("dialog select", drained.get("/v1/node")["facts"]["id"])
        page.click("Show plan", within="dialog")
        page.see(".action-plan", "n3 takes over", "from n2")
        page.confirm("Switch over")
        page.see("tr", "n3", "Owner")
        assert wait_for_protection(blog) is drained
        assert blog.replicas("wordpress")[0].host is drained

        page.go("/nodes/n3")
        page.click("Drain")
        for replica in ("blog/db.1", "blog/wordpress.1"):
            page.see(".action-plan tr", replica, "moves to")
        assert "stays" not in page.see(".action-plan")
        assert "blog/db.1" in cluster.orca("drain", "n3", "--dry-run").out
        page.confirm("Drain")
        page.see(".page-header", "Draining")
        page.see(".card", "Replicas", "No replicas")
        wait_for(lambda: not drained.containers(), "n3 runs nothing")
        assert blog.replicas("wordpress")[0].host is not drained


def test_session_holds_on_another_node_and_ends_there_with_its_token(cluster, page):
    with domain_leading_to(cluster, cluster.hosts[1]):
        page.see(".connected-node", "n2")
        page.driver.refresh()
        page.see(".account", "token:ann")
        page.click("Make schedulable")
        page.confirm("Make schedulable")
        page.see(".page-header", "Ready")

        cluster.orca("token", "revoke", "ann")
        page.see(".login .notice", "revoked")
