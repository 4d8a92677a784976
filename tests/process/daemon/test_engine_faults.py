"""The engine stops, hangs and comes back under a running node.

It stays down until the checks are over, so a request that waits for its return fails them. The time to detect an outage
is tested in virtual time, with the engine watch.
"""

import json
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any

import pytest

from tests.process.daemon.traffic import SPARSE_S, constant_requests
from tests.process.node.runtime.test_docker_engine import OwnEngine, needs_own_engine, own_engine
from tests.support.daemon import Node, running_node
from tests.support.images import WEB_IMAGE, docker, ensure_image
from tests.support.service_files import HELLO_WAT, module, worker
from tests.support.waiting import until

pytestmark = [pytest.mark.docker, needs_own_engine, pytest.mark.long]
SLOW_START_S = 5.0


@pytest.fixture(scope="module")
def engine() -> Iterator[OwnEngine]:
    with tempfile.TemporaryDirectory(prefix="orca-", ignore_cleanup_errors=True) as made, own_engine(Path(made)) as one:
        ensure_image(host=f"unix://{one.socket}")
        yield one


@pytest.fixture(scope="module")
def node_of(engine: OwnEngine) -> Iterator[Node]:
    url = f"unix://{engine.socket}"
    with running_node(config=f'docker_url = "{url}"\n', engine=url) as node:
        node.file("hello.wat", HELLO_WAT)
        text = worker("steady", "sleep 1000", replicas=2) + module()
        node.cli("deploy", node.file("service.toml", text)).good()
        yield node


def wait_unavailable(node: Node) -> None:
    until(lambda: not docker_of(node)["is_available"], "the status reports Docker as unavailable")


def docker_of(node: Node) -> Any:
    """Return Docker's entry in the node's status."""
    (view,) = node.get("/v1/status").json()["nodes"]
    (found,) = [one for one in view["facts"]["runtimes"] if one["kind"] == "docker"]
    return found


def assert_rest_keeps_working(node: Node) -> None:
    for path in ("status", "services", "allocations", "node"):
        assert node.get(f"/v1/{path}").status == 200
    assert node.through_proxy("/hello").text == "module\n"


def assert_new_work_is_rejected(node: Node, name: str) -> None:
    done = node.cli("deploy", "--timeout", "2s", node.file("more.toml", worker(name, "sleep 1000")))
    assert done.code != 0, str(done)
    blocked = node.service(f"default/{name}")
    assert "docker" in str(blocked).lower()
    reported = blocked["blocked"] or " ".join(one["reason"] for one in blocked["allocations"])
    assert "docker" in reported.lower(), blocked


def assert_commands_return(node: Node) -> None:
    """Commands that need the engine report it as unavailable, and the others complete."""
    rejected = node.cli("--json", "exec", "steady.1", "--", "true")
    assert rejected.code == 5, str(rejected)
    assert json.loads(rejected.err)["error"]["code"] == "runtime_unavailable"
    logs = node.cli("logs", "steady").good().out
    assert logs.count("cannot read the logs: Docker is not available") == 2
    (stats, _) = node.get("/v1/stats?service=default/steady").json()["stats"]
    assert "not available" in stats["problem"]
    node.cli("deploy", "-d", "-", stdin=worker("waits", "sleep 1000").encode()).good()
    node.cli("rm", "-d", "-y", "waits").good()


def runs(node: Node, engine: OwnEngine) -> dict[str, str]:
    """Return the start time and PID of each running container."""
    url = f"unix://{engine.socket}"
    form = "{{.State.StartedAt}} {{.State.Pid}}"
    return {one: docker("inspect", "--format", form, one, host=url) for one in node.containers(host=url)}


def test_stopped_engine_is_reported_and_recovers(engine: OwnEngine, node_of: Node) -> None:
    node, url = node_of, f"unix://{engine.socket}"
    with constant_requests(node, "/hello", SPARSE_S) as responses:
        engine.stop()
        wait_unavailable(node)
    assert set(responses) == {"module"}
    assert docker_of(node)["reason"]
    assert "docker" in node.cli("status").good().out.lower()
    assert_rest_keeps_working(node)
    assert_new_work_is_rejected(node, "later")
    engine.start()
    until(lambda: docker_of(node)["is_available"], "the status reports Docker as available")
    node.wait_ready("default/steady", 2)
    node.wait_ready("default/later", 1)
    until(lambda: len(node.containers(host=url, every=True)) == 3, "no container is duplicated")
    kinds = [one["kind"] for one in node.events()]
    assert "runtime.down" in kinds
    assert kinds.count("runtime.up") >= 2


def test_hung_engine_is_detected_and_blocks_nothing(engine: OwnEngine, node_of: Node) -> None:
    node = node_of
    before = runs(node, engine)
    restarts = [one["restarts"] for one in node.wait_ready("default/steady", 2)]
    assert len(before) >= 2
    last = node.events()[-1]["sequence"]
    with constant_requests(node, "/hello", SPARSE_S) as responses:
        engine.freeze()
        try:
            wait_unavailable(node)
            assert "within" in docker_of(node)["reason"]
            assert_rest_keeps_working(node)
            assert_commands_return(node)
            node.cli("scale", "hello=2").good()
            assert [one["phase"] for one in node.copies("default/steady")] == ["running", "running"]
        finally:
            engine.thaw()
        until(lambda: docker_of(node)["is_available"], "the status reports that Docker responds again")
        node.wait_ready("default/steady", 2)
    assert set(responses) == {"module"}
    assert runs(node, engine) == before, "the running containers were adopted unchanged"
    assert [one["restarts"] for one in node.copies("default/steady")] == restarts
    kinds = [one["kind"] for one in node.events(after=str(last)) if one.get("service") != "default/hello"]
    assert [kind for kind in kinds if kind.startswith("runtime.")] == ["runtime.down", "runtime.up"]
    assert not {"allocation.exited", "allocation.restarting", "allocation.started"} & set(kinds)


def test_build_waits_for_an_engine_that_is_slow_when_the_node_starts(engine, node_of, tmp_path):
    (tmp_path / "Dockerfile").write_text(f"FROM {WEB_IMAGE}\nENV BUILT=yes\n")
    (tmp_path / "compose.yaml").write_text("services:\n  app: {build: ., command: [sleep, '600']}\n")
    node_of.kill()

    with ThreadPoolExecutor() as threads:
        engine.freeze()
        try:
            node_of.start()
            deploy = threads.submit(node_of.cli, "deploy", "-p", "early", str(tmp_path))
            wait([deploy], timeout=SLOW_START_S)
        finally:
            engine.thaw()
        assert "were not checked" not in deploy.result().good().err

    node_of.wait_ready("early/app")
