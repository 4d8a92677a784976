"""Run the examples of the API's manual page as they are printed, and check what each one does to the shop."""

import json
import os
import re
import subprocess

from tests.support.waiting import until
from tests.unit.docs.pages import DOCS, blocks, section


class Examples:
    """Each example is a comment, which is its title, and the commands below it."""

    def __init__(self, node, token):
        self.preamble, *scripts = blocks(section((DOCS / "api.md").read_text(), "Examples"), "sh")
        self.commands = dict(re.findall(r"^# (.+)\n((?:.+\n)+)", "\n".join(scripts), re.MULTILINE))
        self.unused = set(self.commands)
        self.directory = node.directory
        self.environ = {"PATH": os.environ["PATH"], "ORCA_URL": f"http://127.0.0.1:{node.api}", "ORCA_TOKEN": token}

    def __call__(self, title):
        self.unused.discard(title)
        command = ["bash", "-euo", "pipefail", "-c", self.preamble + self.commands[title]]
        done = subprocess.run(
            command, cwd=self.directory, env=self.environ, capture_output=True, text=True, timeout=90, check=False
        )
        assert done.returncode == 0, (title, done.stdout, done.stderr)
        return done.stdout.strip()


def check_examples(shop, token, release, orders):
    """The shop must serve `release` with `orders`."""
    run = Examples(shop.node, token)
    _check_deploys(run, shop)
    _check_data(run, shop, release, orders)
    _check_reads(run, shop)
    assert (len(run.commands), run.unused) == (20, set())


def _web(shop):
    return next(service for service in shop.node.read("status")["services"] if service["id"] == "shop/web")


def _check_deploys(run, shop):
    run("Save a service as a file")
    exported = run.directory / "web.toml"
    exported.write_text(exported.read_text().replace("LICENSE", "PERMIT"))
    assert run("Plan a deploy") == "update shop/web"

    before = _web(shop)["revision"]
    run("Deploy")
    assert run("Wait for a rollout") == "completed"
    assert _web(shop)["revision"] == before + 1
    assert f"shop/web returns to revision {before} " in run("Roll back the last deploy")
    assert _web(shop)["revision"] == before + 2

    (run.directory / "license.txt").write_text("another license")
    assert json.loads(run("Set a secret, which restarts the services that use it"))["changed"] == ["shop/license"]
    run("Restart a service")
    assert _web(shop)["revision"] == before + 4
    run("Scale a service")
    assert run("Wait for a rollout") == "completed"
    assert _web(shop)["ready"] == 2


def _check_data(run, shop, release, orders):
    shop.order("late")
    assert "before deploy" in run("List the times that can be restored")
    run("Restore to before the last deploy")
    assert run("Wait for a restore") == "done"
    shop.expect(release, orders)

    run("Undo the last restore")
    assert run("Wait for a restore") == "done"
    shop.expect(release, [*orders, "late"])

    assert "pr-7.store.shop.test" in run("Start a preview that expires after a day")
    shop.expect(release, [*orders, "late"], prefix="pr-7.")


def _check_reads(run, shop):
    started = run("Run a scheduled service now")
    until(lambda: "report sent" in shop.node.cli("logs", started).out, "the run has written its log")
    until(lambda: "report sent" in run("Search the logs of a project"), "the line is found")
    expected = {"pr-7\thealthy\t3 services", "tools\tunhealthy\t2 services, 2 unhealthy"}
    until(lambda: expected <= set(run("List the projects").splitlines()), "the preview is healthy")
    assert run("Check whether a project is protected") == shop.failover()["protection"]["level"]

    events = run("List the latest events of a project").splitlines()
    assert {line.partition("/")[0] for line in events} == {"shop"}
    assert "token:script\trestore_project\tok" in run("Read the audit log")

    alerts = run("List the firing alerts, the worst first").splitlines()
    assert {"tools/mailer", "tools/indexer"} <= {line.split("\t")[1] for line in alerts}
