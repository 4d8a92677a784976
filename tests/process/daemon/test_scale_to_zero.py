"""Scale to zero: a service without replicas wakes up on a request."""

from tests.support.daemon import Node
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import until

SCALE = "[service.scale]\nmin = 0\nmax = 1\n"


def test_request_wakes_a_sleeping_service_and_gets_a_response(wasm_node: Node) -> None:
    node = wasm_node
    node.file("hello.wat", HELLO_WAT)
    path = node.file("hello.toml", module(more=SCALE))
    node.cli("deploy", path).good()
    assert node.through_proxy("/hello").status == 200
    node.cli("scale", "hello=0").good()
    until(lambda: not node.copies("default/hello"), "its replica is gone")
    assert "asleep" in node.cli("status").good().out
    assert node.cli("plan", "--exit-code", path).code == 0, "being scaled to zero is not a change to deploy"
    assert node.through_proxy("/hello").status == 200
    assert len(node.wait_ready("default/hello")) == 1
    used = "/v1/series?of=services&figure=in_use&since_s=60"
    until(lambda: node.get(used).json().get("series"), "its use is recorded")
    assert "a request arrived" in node.cli("why", "hello").good().out
    (woken,) = [one for one in node.events() if one["message"].endswith("from 0 to 1: a request arrived")]
    assert (woken["kind"], woken["service"]) == ("service.scaled", "default/hello")
    assert woken["message"] in node.cli("events").good().out
