"""Passwords in a spec reach its replicas and a deployer's export, but no disk, viewer or default output."""

import json
import re

import pytest

from node.core.secrets.credential_masking import MASK
from tests.process.cluster.test_join import known_nodes
from tests.process.cluster.test_worker import SAY_ENVIRONMENT
from tests.support.local_cluster import SETTLE_S, Peer, running_cluster
from tests.support.waiting import until

SERVICE = """[[service]]
name = "web"
runtime = "wasm"
module = "web.wat"
port = 80
path = "/web"
labels = {{ copy = "canary-{word}" }}
env = {{ DB_PASSWORD = "canary-{word}", URL = "redis://:canary-url@kv/0", LICENSE = "declared-later", SITE = "plain" }}
placement = {{ labels = {{ zone = "worker" }} }}
"""
JOB = """[[service]]
name = "job"
runtime = "wasm"
module = "job.wat"
restart = "never"
env = { API_TOKEN = "printed-token" }
"""


@pytest.fixture
def nodes(tmp_path):
    with running_cluster(1) as cluster:
        (member,) = cluster.nodes
        worker = Peer(tmp_path, name="w1", options=("--label", "zone=worker"))
        worker.peers, worker.token = (member.address,), member.make_token(role="worker")
        try:
            worker.start()
            until(lambda: "w1" in known_nodes(member), "the worker is known", SETTLE_S)
            yield member, worker
        finally:
            worker.kill()


def files_with(text, nodes):
    paths = (path for node in nodes for path in node.data.rglob("*") if path.is_file())
    return [path for path in paths if text.encode() in path.read_bytes()]


def wait_for_password(node, word):
    until(lambda: f"DB_PASSWORD=canary-{word}" in node.through_proxy("/web").text, f"web has {word}", SETTLE_S)


def check_viewer(node, right, wrong):
    created = node.cli("token", "create", "--api", "reader", "--role", "viewer", "--json").good().out
    viewer = ("--node", f"127.0.0.1:{node.api}", "--token", re.search(r"orca-api-[\w-]+", created)[0])
    exported = node.cli(*viewer, "export", "web").good().out
    assert "canary" not in exported
    assert f"redis://:{MASK}@kv/0" in exported
    assert '"plain"' in exported
    rejected = node.deploy_text(exported)
    assert "invalid_spec" in rejected.text
    assert "env.DB_PASSWORD" in rejected.text
    plans = [json.loads(node.cli(*viewer, "plan", "--json", guess).out)["services"] for guess in (right, wrong)]
    assert plans[0] == plans[1]

    node.file("job.wat", SAY_ENVIRONMENT)
    node.cli("deploy", node.file("job.toml", JOB)).good()
    assert f"API_TOKEN={MASK}" in node.cli("logs", "job").good().out
    assert "API_TOKEN=printed-token" in node.cli("logs", "job", "--show-secrets").good().out
    assert f"API_TOKEN={MASK}" in node.cli(*viewer, "logs", "job", "--show-secrets").good().out
    for search in ((), ("--since", "1h")):
        assert f"API_TOKEN={MASK}" in node.cli(*viewer, "logs", "job", *search).good().out
    assert "API_TOKEN" not in node.cli(*viewer, "logs", "job", "--grep", "printed").out


def check_encryption_in_place(member, worker, file):
    """A value that was stored in plain text, as every value of an earlier release is."""
    before = member.service("default/web")["revision"], [replica["id"] for replica in member.copies("default/web")]
    assert files_with("declared-later", (member, worker))
    spec = json.loads(member.get("/v1/services/default/web").text)["spec"]
    assert '"nothing"' in member.post("/v1/deploys", {"specs": [spec], "credentials": ["declared-later"]}).text
    until(lambda: not files_with("declared-later", (member, worker)), "both logs are compacted", SETTLE_S)
    member.cli("secrets", "rotate").good()
    for unchanged in (file, worker.file("export.toml", worker.cli("export", "web").good().out)):
        worker.cli("deploy", unchanged).good()
    assert (
        member.service("default/web")["revision"],
        [replica["id"] for replica in member.copies("default/web")],
    ) == before
    assert "declared-later" not in member.cli("inspect", "web").good().out
    assert '"update"' in member.post("/v1/deploys", {"specs": [spec | {"replicas": 2}]}).text
    assert before[1][0] in [replica["id"] for replica in member.wait_ready("default/web", 2)]
    member.wait_rollout("default/web", "completed")


def test_credentials_are_masked_and_encrypted_but_a_worker_still_restarts_alone(nodes):
    member, worker = nodes
    worker.file("web.wat", SAY_ENVIRONMENT)
    first, second = (worker.file(f"{word}.toml", SERVICE.format(word=word)) for word in ("first", "second"))
    worker.cli("deploy", first).good()
    wait_for_password(worker, "first")
    assert not files_with("canary", nodes)
    check_viewer(member, first, second)
    check_encryption_in_place(member, worker, first)

    for command in (("plan", second), ("deploy", second), ("history", "web"), ("inspect", "web")):
        output = member.cli(*command).good().out
        assert "canary" not in output
        assert command[0] == "deploy" or "DB_PASSWORD" in output
    wait_for_password(worker, "second")
    member.cli("rollback", "web").good()
    wait_for_password(worker, "first")

    member.kill()
    worker.kill()
    assert not files_with("canary", nodes)
    worker.start()
    wait_for_password(worker, "first")
