"""The log archive with real containers."""

import contextlib
import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.process.node.monitoring.otlp.collector import collecting
from tests.support.daemon import Node, running_node
from tests.support.service_files import HELLO_WAT, module, worker
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.docker]


def previous(node: Node, query: str = "", **settings):
    reply = node.get(f"/v1/logs?previous=true{query}", **settings)
    assert reply.status == 200, reply.text
    return [json.loads(line) for line in reply.text.splitlines()]


def test_replaced_and_crashed_replicas_stay_readable_after_the_service_is_removed(node: Node) -> None:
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
    assert node.cli("logs", first["id"][:6], "-n", "1").good().out.endswith("| key is [redacted]\n")
    shown = node.cli("logs", first["id"][:6], "-n", "1", "--show-secrets").good().out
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
    until(lambda: not node.containers(service="shop/app", every=True), "the containers are removed")
    for name in ("app", "shop", "shop/app.1", first["id"][:6]):
        done = node.cli("logs", name, "--grep", "^1$", "--node", socket).good()
        assert (done.out, done.err) == (f"shop/app.1 (revision 1, {first['id']}) | 1\n", "")
    assert "no such service" in node.cli("logs", "ap0", "--since", "1h", "--node", socket).err
    assert "orca logs app --since" in node.cli("logs", "app", "--node", socket).err
    for query in ("history=true", "name=app", f"grep=1&allocation={first['id']}"):
        assert node.get(f"/v1/logs?{query}", headers=outsider).text == ""
    assert node.get("/v1/logs?project=shop", headers=outsider).status == 403


def test_lines_are_archived_once_or_reported_across_crashes_and_floods_and_are_exported() -> None:
    count = "i=$(cat /n 2>/dev/null); for _ in $(seq 100); do i=$((i+1)); echo $i; sleep 0.02; done; echo $i >/n"
    count += "; [ $i = 200 ] && exec sleep 1000; exit 1"
    services = (
        worker("files", count),
        worker("api", count, more='log_driver = "local"'),
        worker("flood", "seq 30000; exec sleep 1000"),
        worker("lost", "echo key is $KEY >&2; exec sleep 1000", more='env = { KEY = "${secrets.KEY}" }'),
    )
    config = '[logs]\nlines_per_s_max = 50\n[telemetry]\notlp = "{}"\nlogs = true\n'
    with collecting() as collector, running_node(config=config.format(collector.url)) as node:

        def search(name, last):
            def read():
                reply = node.get(f"/v1/logs?history=true&service=default/{name}")
                texts = [json.loads(one)["text"] for one in reply.text.splitlines()]
                return any(re.search(last, one) for one in texts) and "down or busy" not in reply.text and texts

            return until(read, f"{name} has written {last}")

        node.cli("secrets", "set", "KEY", stdin=b"hunter2-value").good()
        node.cli("deploy", "-d", node.file("all.toml", "".join(services))).good()
        for name in ("files", "api", "lost"):
            search(name, ".")
        node.kill()
        subprocess.run(["docker", "rm", "-f", *node.containers(service="default/lost")], check=True)
        node.start()

        assert search("files", "^200$") == search("api", "^200$") == [str(one) for one in range(1, 201)]
        search("lost", "removed before the end of its log")
        *kept, notice = search("flood", "^30000$")
        assert f"dropped {30_000 - len(kept):,} lines of flood" in notice
        sent = until(lambda: [one for one in collector.logs if one["service.name"] == "lost"], "it is exported")
        assert {(one["text"], one["log.iostream"]) for one in sent} == {("key is [redacted]", "stderr")}


def watched_directories(node: Node) -> int:
    """Return the number of the daemon's inotify watches."""
    count = 0
    for descriptor in Path(f"/proc/{node.pid}/fdinfo").iterdir():
        with contextlib.suppress(FileNotFoundError):  # it was closed meanwhile
            count += descriptor.read_text().count("inotify wd:")
    return count


def test_silent_replicas_are_watched_and_their_next_lines_arrive_without_a_search() -> None:
    # The pause is long enough for a log that is read through the API to count as silent.
    pausing = "echo first; sleep 15; echo second; exec sleep 1000"
    services = (worker("files", pausing), worker("api", pausing, more='log_driver = "local"'), module("wasm"))
    write_to_stderr = "(drop (call $write (i32.const 2) (i32.const 0) (i32.const 1) (i32.const 8)))"
    logging_wat = HELLO_WAT.replace('(export "_start")', f'(export "_start") {write_to_stderr}')
    config = '[telemetry]\notlp = "{}"\nlogs = true\n'
    with collecting() as collector, running_node(config=config.format(collector.url)) as node:

        def exported(name):
            return [line["text"] for line in collector.logs if line["service.name"] == name]

        node.file("hello.wat", logging_wat)
        node.cli("deploy", "-d", node.file("all.toml", "".join(services))).good()
        until(lambda: watched_directories(node) == 2, "the files of the container and of the module are watched")
        until(lambda: "second" in exported("files") and "second" in exported("api"), "the second lines are exported")
        assert exported("files") == exported("api") == ["first", "second"]

        for requests in (1, 2):
            until(lambda: watched_directories(node) == 2, "the files are watched again")
            assert node.through_proxy("/wasm").status == 200
            until(lambda count=requests: exported("wasm").count("module") == count, "the module's line is exported")
