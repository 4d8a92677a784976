"""Real nginx, gunicorn and Postgres fail, and every command shows the same diagnosis."""

import pytest

from simulations.bench.system.incidents.definition import Stop
from simulations.bench.system.incidents.images import load_images
from simulations.bench.system.incidents.project import Project
from simulations.bench.system.incidents.services import nginx, service_file
from simulations.bench.system.incidents.shop import DB, IMAGES, PROXY, catalog, orders
from tests.process.daemon import short_timers
from tests.process.daemon.terminal import terminal
from tests.process.node.alerts.notifications.receiver import receiving
from tests.support.daemon import running_node
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.docker]
TRAFFIC = {"front": "/orders", "api": "/orders"}


@pytest.fixture(scope="module")
def node():
    load_images(IMAGES)
    with running_node(program=short_timers.PROGRAM) as running:
        yield running


def output_of(finished):
    return " ".join((finished.out + finished.err).split())


def deploy(project, table, deadline):
    return project.node.cli(
        "deploy", project.node.file("service.toml", service_file(project.name, table, deadline=deadline))
    )


def test_broken_database_is_one_alert_with_the_same_diagnosis_everywhere(node, tmp_path):
    shop = Project(node, "shop")
    for table in (DB, orders(), nginx("front", PROXY)):
        shop.deploy_and_wait(table)
    shop.check_traffic(TRAFFIC)
    cause = 'shop/db logs “FATAL: invalid value for parameter "shared_buffers"'

    def merged():
        found = shop.alerts()
        is_whole = found and {"error-surge:shop/api", "error-surge:shop/front"} <= set(found[0].get("stands_for", ()))
        return found if is_whole else None

    with receiving() as receiver, shop.traffic(TRAFFIC):
        node.cli("alerts", "notify", "add", "ops", receiver.address, "--project", "shop").good()
        failed = deploy(shop, {**DB, "command": ["postgres", "-c", "shared_buffers=256mb"]}, "60s")
        assert failed.code != 0
        assert cause in output_of(failed).partition("diagnosis: shop/db")[2]

        (alert,) = until(merged, "the errors of api and front are attributed to db", 120)
        assert (alert["root_service"], sorted(alert["affected"])) == ("shop/db", ["shop/api", "shop/front"])
        assert alert["causes"][0]["command"] == "orca rollback shop/db"
        assert any("shared_buffers=256mb" in one["text"] for one in alert["evidence"] if one["kind"] == "change")
        services = {one["name"]: one for one in shop.services()}
        assert [(one["degraded"], one["alert"]) for one in services.values()] == [(True, alert["id"])] * 3
        assert services["api"]["ready"] == 1

        commands = (("alerts",), ("alerts", "show", "api"), ("status",), ("status", "api"), ("why", "api"), ("doctor",))
        for command in (*commands, ("ask", "is api ok?"), ("ask", "where does api run?")):
            assert cause in output_of(node.cli(*command)), command
        assert "degraded" in node.cli("status").out
        follow_up = node.cli("shell", stdin=b"which port does postgres use?\nand its logs?\n")
        assert "shop/db logged" in output_of(follow_up)
        with terminal("shell", environ={**node.environ(), "XDG_STATE_HOME": str(tmp_path)}) as shell:
            shell.wait_for("- shop/db keeps restarting.")

        until(lambda: receiver.came, "the notification arrives")
        assert cause in receiver.came[0]["message"]
        node.cli("alerts", "notify", "rm", "ops").good()

        node.cli("rollback", "db").good()
        shop.check_traffic(TRAFFIC)
        shop.perform(Stop("db"))

        def blames_the_stopped_database():
            return [one for one in shop.alerts() if one["causes"][0]["command"] == "orca start shop/db"] or None

        until(blames_the_stopped_database, "the stopped database is the root cause", 120)
    shop.remove()


def test_failed_deploy_says_where_the_container_listens(node):
    blog = Project(node, "blog")
    blog.deploy_and_wait(catalog())
    failed = deploy(blog, catalog(command="gunicorn --workers 1 app:app"), "20s")
    assert failed.code != 0
    assert "because it listens on 127.0.0.1:8000, which only the container itself can reach" in output_of(failed)
    assert "orca rollback blog/web" in output_of(failed).partition("diagnosis:")[2]
    blog.remove()
