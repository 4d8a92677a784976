"""The lifecycle of a Wasm service with `curl` alone, over TCP and the Unix socket, as the OpenAPI document describes
it.
"""

import hashlib
import json
import shutil
import subprocess
from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from tests.process.node.runtime.wasm.guests import program, say
from tests.support.daemon import Node
from tests.support.service_files import HELLO_WAT
from tests.support.waiting import until

pytestmark = [
    pytest.mark.skipif(shutil.which("curl") is None, reason="curl is missing (apt install curl)"),
    pytest.mark.long,
]

NEWER = "content-type: text/plain\n\nnewer\n"
NEWER_WAT = program(say(NEWER) + say("asked\n", stream=2, at=1024 + len(NEWER)), f"{NEWER}asked\n")
"""Responds, and logs a line for each request, including those of its probes."""


class CurlResponse(NamedTuple):
    """The status and body that curl received."""

    status: int
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)


class Curl:
    """Runs `curl` against one listener of a node, and records each method and path."""

    def __init__(self, node: Node, listener: str) -> None:
        socket = ("--unix-socket", str(node.data / "api.sock"))
        self._listener = socket if listener == "unix" else ()
        self._url = "http://localhost" if listener == "unix" else f"http://127.0.0.1:{node.api}"
        self.used: list[tuple[str, str]] = []

    def __call__(self, method: str, path: str, *options: str, content: bytes | None = None) -> CurlResponse:
        self.used.append((method.lower(), path.partition("?")[0]))
        given = () if content is None else ("--data-binary", "@-")
        how = ("-X", method, *self._listener, *options, *given, "-w", "\n%{http_code}")
        done = subprocess.run(
            ["curl", "-sS", "--max-time", "30", *how, self._url + path], input=content, capture_output=True, check=True
        )
        body, _, status = done.stdout.rpartition(b"\n")
        return CurlResponse(int(status), body)

    def streams(self, path: str, expected: bytes) -> bool:
        """Return whether `expected` arrives in a response that does not end."""
        command = ["curl", "-sSN", "--max-time", "30", *self._listener, self._url + path]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
            received = b""
            while expected not in received and (chunk := process.stdout.read1()):
                received += chunk
            process.kill()
        return expected in received

    def json(self, method: str, path: str, content: Any) -> CurlResponse:
        return self(method, path, "-H", "content-type: application/json", content=json.dumps(content).encode())


class Lifecycle:
    """One service, managed with curl alone."""

    def __init__(self, node: Node, listener: str) -> None:
        self.curl = Curl(node, listener)
        self.name = f"{listener}/curled"
        self.path = f"/v1/services/{self.name}"

    def spec(self, content: str, replicas: int) -> Any:
        """Return a spec for a deploy request. The module is identified by its hash."""
        return {
            "name": "curled",
            "project": self.name.partition("/")[0],
            "source": {"type": "wasm", "module": digest_of(content), "name": "curled.wat"},
            "ports": [{"port": 80}],
            "routes": [{"path": "/curled"}],
            "replicas": replicas,
            "readiness": {"check": {"type": "http", "path": "/"}, "interval_s": 1},
        }

    def change(self, verb: str, content: Any = None) -> CurlResponse:
        """Send `POST …/ACTION`, with a body only if there is content."""
        path = f"{self.path}/{verb}"
        return self.curl("POST", path) if content is None else self.curl.json("POST", path, content)

    def accepted(self, reply: CurlResponse, action: str, revision: int) -> None:
        assert reply.status in {200, 202}, reply.body
        assert reply.json()["changes"] == [{"service": self.name, "action": action, "revision": revision}]
        assert set(reply.json()["observation"]) == {"observer", "at_ms", "state_revision", "age_ms"}

    def settled(self, is_so: Callable[[Any], bool]) -> Any:
        """Return the service's view once its rollout is complete and `is_so` accepts it."""

        def found() -> Any:
            view = self.curl("GET", self.path).json()["service"]
            return view if view["rollout"]["state"] == "completed" and is_so(view) else None

        return until(found, f"{self.name} settles")

    def revisions(self) -> list[tuple[int, bool]]:
        found = self.curl("GET", f"{self.path}/history").json()["revisions"]
        return [(one["revision"], one["is_current"]) for one in found]

    def is_read_by_every_path(self) -> None:
        """Read the status, replicas, statistics, logs and events."""
        status = self.curl("GET", "/v1/status").json()
        assert self.name in [one["id"] for one in status["services"]]
        query = f"?service={self.name}"
        replicas = self.curl("GET", f"/v1/allocations{query}").json()["allocations"]
        running = {one["id"] for one in replicas if one["desired"] == "running"}
        assert running == {one["allocation"] for one in self.curl("GET", f"/v1/stats{query}").json()["stats"]}
        assert b"asked" in self.curl("GET", f"/v1/logs{query}").body
        events = self.curl("GET", f"/v1/events{query}&limit=1000").json()["events"]
        assert {"service.deployed", "allocation.ready"} <= {one["kind"] for one in events}
        assert self.curl.streams(f"/v1/events{query}&follow=1&after=0", b"event: ")
        one = running.pop()
        so_far = self.curl("GET", f"/v1/logs?allocation={one}").body
        assert b"asked" in so_far
        assert self.curl.streams(f"/v1/logs?allocation={one}&follow=1", so_far)

    def end(self) -> None:
        newest = self.revisions()[0][0]
        self.accepted(self.curl("DELETE", self.path), "remove", newest)
        until(lambda: self.curl("GET", self.path).status == 404, "it is gone")


def digest_of(content: str) -> str:
    return f"sha256:{hashlib.sha256(content.encode()).hexdigest()}"


def ready_ids(view: Any) -> set[str]:
    return {one["id"] for one in view["allocations"] if one["is_ready"]}


def is_full(view: Any) -> bool:
    return bool(view["ready"] == view["replicas"])


@pytest.mark.parametrize("listener", ["tcp", "unix"])
def test_service_lifecycle_works_through_curl(wasm_node: Node, listener: str) -> None:
    node, lifecycle = wasm_node, Lifecycle(wasm_node, listener)
    curl, accepted, settled = lifecycle.curl, lifecycle.accepted, lifecycle.settled

    missing = curl.json("POST", "/v1/deploys", {"specs": [lifecycle.spec(f"{HELLO_WAT};; unknown", 1)]})
    assert missing.status == 400
    assert "PUT /v1/blobs" in missing.json()["error"]["message"]
    for wat in (HELLO_WAT, NEWER_WAT):
        put = curl("PUT", f"/v1/blobs/{digest_of(wat)}", content=wat.encode())
        assert put.status in {200, 201}, put.body
    deploy: Any = {"specs": [lifecycle.spec(HELLO_WAT, 2)]}
    (planned,) = curl.json("POST", "/v1/plan", deploy).json()["services"]
    assert (planned["service"], planned["action"]) == (lifecycle.name, "create")
    assert curl("GET", lifecycle.path).status == 404
    accepted(curl.json("POST", "/v1/deploys", deploy), "create", 1)
    settled(is_full)
    assert node.through_proxy("/curled").text == "module\n"

    for _ in range(2):  # a retry under the same id changes nothing
        accepted(lifecycle.change("scale", {"replicas": 3, "request_id": f"{listener}-scale"}), "update", 2)
    before = ready_ids(settled(lambda view: view["ready"] == 3))
    accepted(lifecycle.change("restart"), "update", 3)
    settled(lambda view: is_full(view) and not before & ready_ids(view))

    deploy = {"specs": [lifecycle.spec(NEWER_WAT, 3)], "note": "newer"}
    (planned,) = curl.json("POST", "/v1/plan", deploy).json()["services"]
    assert (planned["action"], planned["replaces_copies"]) == ("update", True)
    assert [one["key"] for one in planned["fields"]] == ["source.module"]
    accepted(curl.json("POST", "/v1/deploys", deploy), "update", 4)
    settled(is_full)
    lifecycle.is_read_by_every_path()
    assert node.through_proxy("/curled").text == "newer\n"

    accepted(lifecycle.change("rollback", {"revision": 1}), "update", 5)
    settled(is_full)
    assert node.through_proxy("/curled").text == "module\n"
    assert lifecycle.revisions() == [(5, True), (4, False), (3, False), (2, False), (1, False)]

    accepted(lifecycle.change("stop"), "update", 5)
    settled(lambda view: view["is_stopped"] and not ready_ids(view))
    until(lambda: node.through_proxy("/curled").status == 503, "no replica responds")
    accepted(lifecycle.change("start", {}), "update", 5)
    settled(is_full)
    assert node.through_proxy("/curled").text == "module\n"

    lifecycle.end()
    assert lifecycle.change("stop").json()["error"]["code"] == "not_found"
    assert node.through_proxy("/curled").status == 404
    assert_documented(lifecycle)


def assert_documented(lifecycle: Lifecycle) -> None:
    """Every lifecycle route was used, and has a success response in the OpenAPI document."""
    paths = lifecycle.curl("GET", "/v1/openapi.json").json()["paths"]
    service = "/v1/services/{project}/{name}"
    wanted = {("post", f"{service}/{verb}") for verb in ("scale", "stop", "start", "restart", "rollback")}
    wanted |= {("get", service), ("delete", service), ("get", f"{service}/history")}
    wanted |= {("post", "/v1/plan"), ("post", "/v1/deploys"), ("put", "/v1/blobs/{digest}")}
    used = {(method, path.replace(lifecycle.name, "{project}/{name}")) for method, path in lifecycle.curl.used}
    used = {(method, "/v1/blobs/{digest}" if path.startswith("/v1/blobs/") else path) for method, path in used}
    assert wanted <= used
    for method, path in sorted(wanted):
        assert {"200", "201", "202"} & set(paths[path][method]["responses"]), f"{method} {path}"


def test_invalid_curl_request_gets_a_descriptive_error(wasm_node: Node) -> None:
    curl = Curl(wasm_node, "tcp")
    as_form = curl("POST", "/v1/services/a/b/scale", "-d", '{"replicas": 3}')
    assert as_form.status == 415
    assert "application/json" in as_form.json()["error"]["message"]
    toml = b'[[service]]\nname = "a"\nruntime = "wasm"\nmodule = "a.wat"\n'
    local_path = curl("POST", "/v1/deploys", "-H", "content-type: application/toml", content=toml)
    assert local_path.status == 422
    assert "a.wat" in local_path.body.decode()
    wrong_way = curl("GET", "/v1/services/a/b/stop")
    assert (wrong_way.status, wrong_way.json()["error"]["code"]) == (405, "method_not_allowed")
    wrong_number = curl.json("POST", "/v1/services/a/b/scale", {"replicas": -1})
    assert (wrong_number.status, wrong_number.json()["error"]["code"]) == (400, "invalid_request")
    wrong_hash = curl("PUT", f"/v1/blobs/sha256:{'0' * 64}", content=b"something else")
    assert (wrong_hash.status, wrong_hash.json()["error"]["code"]) == (400, "invalid_request")
