"""A deploy that does harm needs consent from a script, at a terminal and in the API."""

import json

from tests.process.daemon.terminal import terminal
from tests.process.node.runtime.wasm.guests import TRAP
from tests.support.http_client import fetch
from tests.support.service_files import HELLO_WAT

FILE = """
[[service]]
name = "{name}"
module = "hello.wat"
domain = "{domain}"
{more}
"""
FAILING_JOB = """
env = { RELEASE = "2" }
deploy = { before = { service = "migrate" } }

[[service]]
name = "migrate"
module = "trap.wat"
replicas = 0
restart = "never"
"""


def site(node, name, domain, more=""):
    node.file("hello.wat", HELLO_WAT)
    return node.file(f"{name}-{domain}.toml", FILE.format(name=name, domain=domain, more=more))


def status(node, domain):
    return node.through_proxy("/", host=domain).status


def test_script_needs_yes_and_a_failed_deploy_keeps_the_domain(wasm_node):
    node = wasm_node
    node.cli("deploy", site(node, "shop", "old.test")).good()
    moved = site(node, "shop", "new.test")
    assert "needs your consent: the deploy stops serving old.test" in node.cli("plan", moved).good().out

    refused = node.cli("deploy", moved)
    assert (refused.code, "stops serving old.test" in refused.err, "--yes" in refused.err) == (4, True, True)
    assert node.service("default/shop")["revision"] == 1

    node.file("trap.wat", TRAP)
    assert node.cli("deploy", "--yes", site(node, "shop", "other.test", FAILING_JOB)).code == 1
    assert (status(node, "old.test"), status(node, "other.test")) == (200, 404)

    assert "this deploy stops serving old.test" in node.cli("deploy", "--yes", moved).good().err
    assert (status(node, "old.test"), status(node, "new.test")) == (404, 200)


def test_terminal_asks_and_its_yes_holds_only_for_the_plan_that_it_showed(wasm_node):
    node = wasm_node
    node.cli("deploy", site(node, "blog", "one.test")).good()
    moved = site(node, "blog", "two.test")

    def answer(keys, meanwhile=lambda: None):
        with terminal("deploy", moved, environ=node.environ()) as user:
            user.wait_for("this deploy stops serving one.test")
            user.wait_for("[y/N]")
            meanwhile()
            user.type(keys)
            return user.ended()

    assert answer("\n") == 2
    assert answer("y\n", lambda: node.cli("restart", "blog").good()) == 4
    assert status(node, "one.test") == 200
    assert answer("y\n") == 0
    assert status(node, "two.test") == 200


def test_api_deploys_by_the_digest_of_a_plan_and_a_retry_gets_the_first_result(wasm_node):
    node = wasm_node
    node.cli("deploy", site(node, "wiki", "a.test")).good()
    spec = node.get("/v1/services/default/wiki").json()["spec"]
    body = {"specs": [spec | {"routes": [{"domain": "b.test"}]}], "request_id": "move-the-wiki"}

    plan = node.post("/v1/plan", body).json()
    assert plan["harms"] == [{"kind": "domain", "project": "default", "text": "stops serving a.test"}]
    error = node.post("/v1/deploys", body).json()["error"]
    assert (error["code"], error["plan"]) == ("consent_required", plan["digest"])

    other = {"specs": [spec | {"routes": []}], "plan": plan["digest"]}
    assert node.post("/v1/deploys", other).json()["error"]["code"] == "conflict"
    first, again = (node.post("/v1/deploys", body | {"plan": plan["digest"]}).json() for _ in range(2))
    assert first["changes"] == again["changes"] == [{"service": "default/wiki", "action": "update", "revision": 2}]

    headers, text = {"content-type": "application/json"}, json.dumps({"specs": other["specs"]}).encode()
    assert fetch(node.api, "POST", "/v1/deploys?accepts_harm=true", body=text, headers=headers).status == 202
