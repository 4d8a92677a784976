"""Wasm jobs before and after a rollout: what `orca deploy` waits for and prints."""

import json

from tests.process.node.runtime.wasm.guests import ECHO, TRAP
from tests.support.daemon import Node
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import until

MORE = """
[service.env]
WHICH = "{which}"
[service.deploy]
before = {{ service = "{job}" }}
after = ["warm"]
"""
JOBS = """
[[service]]
name = "good"
module = "hello.wat"
replicas = 0
restart = "never"
[[service]]
name = "bad"
module = "trap.wat"
replicas = 0
restart = "never"
"""
TELL = """
[[service]]
name = "tell"
module = "echo.wat"
triggers = ["event:service.s*"]
"""


def test_deploy_waits_for_its_jobs_and_a_failed_job_changes_nothing(wasm_node: Node) -> None:
    node = wasm_node
    node.file("hello.wat", HELLO_WAT)
    node.file("trap.wat", TRAP)

    def file(which: str, job: str) -> str:
        return node.file(f"{which}.toml", module(more=MORE.format(which=which, job=job)) + JOBS)

    assert "hello-before runs first" in node.cli("plan", file("one", "good")).out
    node.cli("deploy", file("one", "good")).good()
    services = {one["name"]: one for one in json.loads(node.cli("--json", "status").good().out)["services"]}
    for name in ("hello", "hello-before", "hello-after"):
        assert services[name]["rollout"]["state"] == "completed", services[name]
    assert "module" in node.cli("logs", "hello-before").good().out
    failed = node.cli("deploy", file("two", "bad"))
    assert failed.code == 1
    assert "hello-before" in failed.err + failed.out
    assert "unreachable" in failed.err + failed.out, "its last lines are shown"
    assert node.through_proxy("/hello").text == "module\n"
    assert node.service("default/hello")["ready"] == 1


def test_module_runs_once_per_matching_event_and_gets_it_on_stdin(wasm_node: Node) -> None:
    node = wasm_node
    node.file("hello.wat", HELLO_WAT)
    node.file("echo.wat", ECHO)
    node.cli("deploy", node.file("tell.toml", TELL)).good()
    node.cli("deploy", node.file("seen.toml", module("seen"))).good()
    node.cli("scale", "seen=2").good()

    def runs() -> list[str]:
        services = node.get("/v1/services").json()["services"]
        found = [one for one in services if one["name"].startswith("tell-")]
        return [one["name"] for one in found if one["rollout"]["state"] == "completed"]

    (run,) = until(runs, "a run for the event")
    out = node.cli("logs", run).good().out
    event = json.loads(out[out.index("{") :])
    assert (event["kind"], event["service"]) == ("service.scaled", "default/seen")
    assert "scheduled" in node.cli("status").good().out
    assert "runs after each service.s* event" in node.cli("why", "tell").good().out
    node.cli("scale", "seen=1").good()
    until(lambda: len(runs()) == 2, "a second run for the next event, and none for the first run's own events")
    node.cli("rm", "tell", "seen", "--yes").good()
