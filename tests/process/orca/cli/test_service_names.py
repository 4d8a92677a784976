"""Every command that takes a service accepts its short name, and shows a degraded one as such."""

import json
import os
import sys
from pathlib import Path

import pytest

from orca.cli.arguments.name_completion import complete_resource, complete_service, complete_target
from orca.cli.command_group import CommandGroup
from orca.cli.shell import complete
from orca.commands import name_resolution
from orca.errors import AmbiguousNameError
from orca.model.services.views import RolloutState
from orca.repl.cluster_cache import ClusterCache
from tests.process.orca.cli.test_cli import Story
from tests.support.node.api.raw import serving
from tests.support.orca.cli.in_process import invoke
from tests.support.orca.commands.views import allocation_view, service, status
from tests.unit.docs.cli_reference import commands

LINES = [
    *(
        f"{subcommand} web"
        for subcommand in ("restart", "promote", "pause", "resume", "rollback", "stop", "start", "status")
    ),
    *(
        f"{subcommand} web"
        for subcommand in ("ls", "ps", "inspect", "export", "why", "routes", "logs", "stats", "events", "history")
    ),
    "run web -- true",
    "scale web=2",
    "maintenance on web",
    "rm web --yes",
    "logs web.1 --previous",
    "stats web --since 1h",
    "events --service web",
    "alerts silence web --for 1h --reason test",
    "exec web.1 -- true",
    "cp web:/etc etc",
    "forward web 8080",
    "switchover web",
]
FREE_TEXT = {"ask", "backup"}
"""`backup verify` takes a pattern, and verifies every service that matches."""


class Cluster(Story):
    async def status(self):
        return status(*self.views)


class ResolvedError(Exception):
    """Ends a command once it has found its service."""


def healthy(name, **fields):
    return service(name, allocation_view(name, ready=True), state=RolloutState.COMPLETED, **fields)


@pytest.fixture(autouse=True)
def empty_stdin(monkeypatch):
    with Path(os.devnull).open() as empty:
        monkeypatch.setattr(sys, "stdin", empty)
        yield


@pytest.fixture
async def cluster(monkeypatch):
    made = Cluster()
    async with serving(made) as addresses:
        monkeypatch.setenv("ORCA_NODE", "{}:{}".format(*addresses.tcp[0]))
        yield made


def test_every_command_that_takes_a_service_is_covered():
    completions = {complete_service, complete_target, complete_resource}
    taking = {
        name
        for name, command in commands().items()
        for leaf in (command.leaves() if isinstance(command, CommandGroup) else [command])
        for param in leaf.params
        if "SERVICE" in (param.metavar or "") or param._custom_shell_complete in completions
    }
    assert taking - FREE_TEXT <= {line.split()[0] for line in LINES}


@pytest.mark.parametrize("line", LINES)
async def test_ambiguous_short_name_lists_the_candidates_and_a_unique_one_resolves(cluster, line, monkeypatch):
    cluster.views = (healthy("blog/web"), healthy("shop/web"))
    with pytest.raises(AmbiguousNameError, match="blog/web, shop/web"):
        await invoke(*line.split())

    resolve = name_resolution.resolve_service

    def stop_when_resolved(text, services):
        raise ResolvedError(resolve(text, services).id)

    for name, module in list(sys.modules.items()):
        if name.startswith("orca.") and vars(module).get("resolve_service") is resolve:
            monkeypatch.setattr(module, "resolve_service", stop_when_resolved)
    cluster.views = (healthy("shop/web"),)
    with pytest.raises(ResolvedError, match="shop/web"):
        await invoke(*line.split())


def test_unambiguous_short_names_complete():
    known = ClusterCache(services=("shop/web", "shop/worker", "blog/worker"), nodes=("west",))
    assert [name for name, _ in complete(["status"], "w", known)] == ["web", "west"]
    assert [name for name, _ in complete(["cp"], "we", known)] == ["web:"]


@pytest.mark.parametrize("line", ["status", "status web", "ls", "ps"])
async def test_degraded_service_is_not_shown_as_healthy_and_its_alert_appears_once(cluster, line, capfd):
    alert = {"degraded": True, "alert": "crash-loop:shop/db", "diagnosis": "db is out of disk."}
    cluster.views = (healthy("shop/api", **alert), healthy("shop/web", **alert))
    await invoke(*line.split())
    table, _, rest = capfd.readouterr().out.partition("\n! ")
    assert "degraded" in table
    assert not {"healthy", "ready"} & set(table.split())
    assert rest.count("degraded: db is out of disk.") == 1


async def test_ls_filters_by_project_and_prints_names_or_json(cluster, capfd):
    cluster.views = (healthy("blog/web"), healthy("shop/web"))
    await invoke("ls", "-q")
    assert capfd.readouterr().out == "blog/web\nshop/web\n"
    await invoke("ls", "web", "--project", "shop", "--json")
    assert [one["id"] for one in json.loads(capfd.readouterr().out)["services"]] == ["shop/web"]
