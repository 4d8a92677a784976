"""`orca logs --previous` with real containers."""

import json

import pytest

from tests.support.daemon import Node
from tests.support.service_files import worker
from tests.support.waiting import until

pytestmark = pytest.mark.docker


def previous(node: Node, query: str = "", **settings):
    reply = node.get(f"/v1/logs?previous=true{query}", **settings)
    assert reply.status == 200, reply.text
    return [json.loads(line) for line in reply.text.splitlines()]


def test_replaced_and_crashed_replicas_stay_readable_until_the_service_is_removed(node: Node) -> None:
    def deploy(command: str):
        more = 'env = { KEY = "${secrets.KEY}" }\ndeploy = { min_healthy_time = "1s", auto_rollback = true }'
        return node.cli("deploy", node.file("app.toml", worker("app", command, more=more)), "--project", "shop")

    node.cli("secrets", "set", "KEY", "--project", "shop", stdin=b"hunter2-value").good()
    deploy("seq 1500; echo key is $KEY; exec sleep 1000").good()
    (first,) = node.copies("shop/app")
    assert "no output of replaced replicas" in node.cli("logs", "app", "-p").good().err
    deploy("echo second; exec sleep 1000").good()
    assert deploy("echo cannot start >&2; exit 3").code != 0
    until(lambda: "cannot start" in node.cli("logs", "app", "--previous").good().out, "the crash is readable")
    until(lambda: len(node.containers(service="shop/app", every=True)) == 1, "the old containers are removed")

    node.stop()
    node.start()
    lines = previous(node, "&service=shop/app")
    assert [one["text"] for one in lines if one["revision"] == 1] == [
        *map(str, range(502, 1501)),
        "key is hunter2-value",
    ]
    assert {(one["stream"], one["text"]) for one in lines if one["revision"] == 3} == {("stderr", "cannot start")}
    assert [one["text"] for one in previous(node, f"&allocation={first['id']}&tail=1&redacted=true")] == [
        "key is [redacted]"
    ]
    shown = node.cli("logs", first["id"][:6], "-n", "1").good().out
    assert shown == f"shop/app.1 (revision 1, {first['id']}) | key is hunter2-value\n"
    assert node.cli("logs", "app.2", "-p").good().out == ""

    socket = f"unix:{node.data / 'api.sock'}"
    made = node.cli(
        "token", "create", "--api", "bank", "--role", "viewer", "--project", "bank", "--json", "--node", socket
    )
    outsider = {"authorization": f"Bearer {made.good().json()['token']}"}
    assert previous(node, headers=outsider) == []
    assert previous(node, f"&allocation={first['id']}", headers=outsider) == []
    assert node.get("/v1/logs?previous=true&service=shop/app", headers=outsider).status == 403

    node.cli("rm", "app", "--yes", "--node", socket).good()
    until(lambda: not any((node.data / "previous-logs").iterdir()), "the logs are deleted with the service")
