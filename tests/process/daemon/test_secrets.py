"""Secrets reach the replicas that use them, and exist in plaintext nowhere else."""

import base64
import contextlib
import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.daemon import Node, running_node
from tests.support.http_client import fetch
from tests.support.images import WEB_IMAGE, docker, ensure_image
from tests.support.node.api.endpoints import ROUTES
from tests.support.replicated import clear_text, kept_log
from tests.support.waiting import until

pytestmark = pytest.mark.docker
PASSWORD, NEWER, TOKEN = "hunter2-of-the-database", "tr0ub4dor-of-the-database", "file-token-of-nobody"

SERVE = (
    "mkdir -p /tmp/www && echo $URL > /tmp/www/env && cat /run/secrets/token > /tmp/www/file "
    "&& exec httpd -f -p 8080 -h /tmp/www"
)
SERVICE = f"""[[service]]
name = "web"
project = "shop"
image = "{WEB_IMAGE}"
pull = "never"
port = 8080
health = "/env"
routes = [{{ path = "/web", strip_path = true }}]
command = ["sh", "-c", "{SERVE}"]
[service.env]
URL = "pg://u:${{secrets.db}}@db"
[service.files]
"/run/secrets/token" = {{ secret = "token" }}
"""
TALKER = f"""[[service]]
name = "talker"
project = "shop"
image = "{WEB_IMAGE}"
pull = "never"
command = ["sh", "-c", "exec sleep 600"]
readiness = {{ exec = ["sh", "-c", "echo nobody takes $WORD; exit 1"], interval = "1s" }}
[service.env]
WORD = "${{secrets.db}}"
"""
SERVE_KEY = "mkdir -p /tmp/www/compose && cp /run/secrets/key /tmp/www/compose && exec httpd -f -p 8080 -h /tmp/www"
COMPOSE = f"""name: compose
services:
  web:
    image: {WEB_IMAGE}
    command: ["sh", "-c", "{SERVE_KEY}"]
    secrets: [key]
    expose: ["8080"]
    labels: {{ orca.path: /compose, orca.health: /compose/key }}
secrets:
  key: {{ file: ./key.txt }}
"""


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    ensure_image()
    with running_node() as made:
        yield made


def set_secret(node: Node, name: str, value: str, *options: str) -> str:
    return node.cli("secrets", "set", name, *options, stdin=value.encode()).good().out


def test_deploy_with_a_missing_secret_is_rejected_with_a_hint(node: Node) -> None:
    done = node.cli("deploy", node.file("service.toml", SERVICE))
    assert done.code == 2, str(done)
    assert "orca secrets set shop/db" in done.err
    assert "orca secrets set shop/token" in done.err
    assert node.get("/v1/services").json()["services"] == []


def test_replica_gets_secrets_in_its_environment_and_an_in_memory_file(node: Node) -> None:
    set_secret(node, "db", PASSWORD + "\n", "--project", "shop")
    set_secret(node, "token", TOKEN, "--cluster")
    node.cli("deploy", node.file("service.toml", SERVICE)).good()
    assert node.through_proxy("/web/env").text == f"pg://u:{PASSWORD}@db\n"
    assert node.through_proxy("/web/file").text == TOKEN
    (container,) = node.containers(service="shop/web")
    mounts = json.loads(docker("inspect", "--format", "{{json .Mounts}}", container))
    (source,) = [one["Source"] for one in mounts if one["Destination"] == "/run/secrets/token"]
    kind = subprocess.run(["stat", "-f", "-c", "%T", source], capture_output=True, check=True).stdout.strip()
    assert kind in {b"tmpfs", b"ramfs"}
    assert Path(source).parent.stat().st_mode & 0o077 == 0


def test_changed_secret_replaces_replicas_without_failing_a_request(node: Node) -> None:
    before = node.containers(service="shop/web")
    reported = set_secret(node, "shop/db", NEWER)
    assert "replacing the replicas of shop/web" in reported
    until(lambda: node.through_proxy("/web/env").text == f"pg://u:{NEWER}@db\n", "the new value is served")
    node.wait_rollout("shop/web", "completed")
    assert node.service("shop/web")["revision"] == 2
    until(lambda: not set(before) & set(node.containers(service="shop/web")), "the old replica is gone")
    assert "shop/db unchanged" in set_secret(node, "shop/db", NEWER)
    assert node.service("shop/web")["revision"] == 2


def test_secret_in_use_cannot_be_removed_and_the_listing_shows_its_services(node: Node) -> None:
    done = node.cli("secrets", "rm", "shop/db")
    assert done.code == 4, str(done)
    assert "used by shop/web" in done.err
    listed = node.cli("secrets", "ls").good().out
    assert "shop/db" in listed
    assert "shop/web" in listed
    assert "token (cluster)" in listed


def test_data_key_rotation_keeps_values_and_replicas(node: Node) -> None:
    before = node.started_at(service="shop/web")
    assert node.cli("secrets", "rotate", "--json").good().json()["version"] == 2
    assert node.started_at(service="shop/web") == before
    os.kill(node.pid, signal.SIGKILL)
    assert node.process is not None
    node.process.wait(10)
    node.start()
    node.wait_ready("shop/web")
    assert node.started_at(service="shop/web") == before
    docker("kill", *node.containers(service="shop/web"))
    until(lambda: node.started_at(service="shop/web") not in ({}, before), "the replica is restarted")
    until(
        lambda: node.through_proxy("/web/env").text == f"pg://u:{NEWER}@db\n",
        "the node has decrypted the secrets again",
    )


def test_compose_secrets_are_encrypted_before_the_deploy(node: Node) -> None:
    node.file("compose/key.txt", "compose-key-of-nobody")
    path = node.file("compose/compose.yaml", COMPOSE)
    assert node.cli("plan", path).good()
    assert "compose/key" not in node.cli("secrets", "ls").good().out
    node.cli("deploy", path).good()
    assert node.through_proxy("/compose/key").text == "compose-key-of-nobody"
    assert "compose/key" in node.cli("secrets", "ls").good().out


def test_failed_deploy_keeps_the_secret_of_the_old_revision_and_rollback_restores_it(node: Node) -> None:
    path = node.file("compose/compose.yaml", COMPOSE.replace("mkdir", "grep -q nobody /run/secrets/key && mkdir"))
    node.cli("deploy", path).good()
    until(lambda: len(node.containers(service="compose/web")) == 1, "the previous replica has stopped")
    (old,) = node.containers(service="compose/web")
    node.cli("plan", path, "--exit-code").good()
    for wrong in ("", "mistyped-value"):
        node.file("compose/key.txt", wrong)
        plan = node.cli("plan", path, "--exit-code")
        assert (plan.code, "secrets.key" in plan.out, "mistyped" in plan.out + plan.err) == (10, True, False)

    node.cli("deploy", path, "--detach").good()
    node.cli("secrets", "rotate").good()
    docker("kill", old)
    until(lambda: old in node.containers(service="compose/web"), "the old replica has restarted")
    assert docker("exec", old, "cat", "/run/secrets/key") == "compose-key-of-nobody"

    node.cli("rollback", "compose/web").good()
    assert node.through_proxy("/compose/key").text == "compose-key-of-nobody"
    node.file("compose/key.txt", "compose-key-of-nobody")
    node.cli("plan", path, "--exit-code").good()
    node.cli("deploy", path).good()
    until(lambda: node.containers(service="compose/web") == [old], "only the old replica runs")


def test_plan_does_not_tell_a_viewer_whether_a_guess_is_right(node: Node) -> None:
    token = node.cli("token", "create", "--api", "guess", "--role", "viewer", "--json").json()["token"]
    spec = node.get("/v1/services/compose/web").json()["spec"]
    replies = []
    for guess in (b"compose-key-of-nobody", b"wrong"):
        body = {"specs": [spec], "secrets": {"compose/key": base64.b64encode(guess).decode()}}
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        reply = fetch(node.api, "POST", "/v1/plan", body=json.dumps(body).encode(), headers=headers).json()
        replies.append((reply["services"], reply["warnings"]))
    assert replies[0] == replies[1]
    assert "deployer role" in replies[0][1][0]


def test_values_are_imported_from_an_env_file(node: Node) -> None:
    path = node.file("more.env", "# two\nONE=first-of-import\nTWO='second-of-import'\n")
    assert "default/ONE set" in node.cli("secrets", "import", path).good().out
    node.cli("secrets", "rm", "ONE", "TWO").good()


def test_failed_probe_output_is_reported_with_secrets_redacted(node: Node) -> None:
    """The replica is left running, so that the next test covers it."""
    node.cli("deploy", "--detach", node.file("talker.toml", TALKER)).good()
    until(lambda: b"nobody takes" in node.get("/v1/allocations").body, "the probe's output is the reason")
    assert b"nobody takes [redacted]" in node.get("/v1/allocations").body
    assert "nobody takes [redacted]" in " ".join(node.cli("ask", "why is shop/talker down?").good().out.split())


def test_secret_plaintext_exists_only_in_replicas_that_use_it(node: Node, tmp_path: Path) -> None:
    """Search the log, API responses, data directory, decoded state, labels, command lines and environment."""
    values = [PASSWORD, NEWER, TOKEN, "compose-key-of-nobody", "first-of-import", "second-of-import"]
    forms = [form for one in values for form in (one.encode(), base64.b64encode(one.encode()))]
    places: dict[str, bytes] = {"log": node.log.encode()}
    plain = [one.path for one in ROUTES if one.method == "GET" and "{" not in one.path and one.path != "/v1/watch"]
    for path in (*plain, "/v1/services/shop/web", "/v1/services/shop/web/history", "/v1/events?after=0&limit=1000"):
        places[path] = node.get(path).body
    places["logs"] = node.get("/v1/logs?service=shop/web").body
    for file in sorted(node.data.rglob("*")):
        if file.is_file():
            places[str(file)] = file.read_bytes()
    places["replicated state"] = clear_text(kept_log(node.data, tmp_path / "copy", node.pid))
    assert b"shop/db" in places["replicated state"], "it contains the secrets' names"
    for container in node.containers(every=True):
        places[f"labels of {container}"] = docker("inspect", "--format", "{{json .Config.Labels}}", container).encode()
    places["environ"] = Path(f"/proc/{node.pid}/environ").read_bytes()
    for line in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):  # it has ended
            places[str(line)] = line.read_bytes()
    found = [(place, form) for place, content in places.items() for form in forms if form in content]
    assert not found
    assert len(places) > len(plain) > 20
    limits = Path(f"/proc/{node.pid}/limits").read_text()
    assert re.search(r"^Max core file size +0 ", limits, re.MULTILINE), "a core dump would write secrets to disk"


def test_secret_that_another_service_logs_is_masked_also_across_the_cut_in_a_long_line(node: Node) -> None:
    """It follows the search for plain text, because the archive stores output as it is."""
    (talker,) = node.containers(service="shop/talker")
    late = "not-a-secret-yet"
    for line in (f"GET /{late}", f"GET /hooks/{TOKEN}", "." * (16 * 1024 - 7) + f"{TOKEN} end"):
        docker("exec", talker, "sh", "-c", f"echo '{line}' >/proc/1/fd/1")

    def shown(*options: str) -> list[str]:
        output = node.cli("logs", "shop/talker", "--json", *options).good().out
        return [json.loads(line)["text"].lstrip(".") for line in output.splitlines()]

    until(lambda: len(shown("--since", "1h")) == 3, "the lines are archived")
    set_secret(node, "late", late, "--project", "shop")

    masked = ["GET /[redacted]", "GET /hooks/[redacted]", "[redacted] end"]
    assert shown() == shown("--since", "1h") == masked
    assert shown("--tail", "1") == masked[-1:]
    for guess in (late[:8], TOKEN[:7], TOKEN[7:]):
        assert shown("--grep", guess) == []
    assert shown("--show-secrets", "--grep", "hooks") == [f"GET /hooks/{TOKEN}"]
