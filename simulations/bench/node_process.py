"""Run a node as a subprocess, as a user would."""

import http.client
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec

from orca.model.deploys.requests import DeployRequest
from orca.model.spec.service import RouteSpec, ServiceSpec
from simulations.bench.docker_sandbox import ROOT, fetch_body, until


class NodeProcess:
    """A running node that listens on 127.0.0.1."""

    def __init__(self, pid: int, api: int, ingress: int, timeout_s: float = 30.0) -> None:
        self.pid = pid
        self.api, self.ingress = api, ingress
        self._api = http.client.HTTPConnection("127.0.0.1", api, timeout=timeout_s)

    def call(self, method: str, path: str, body: bytes | None = None, kind: str = "application/json") -> Any:
        """Make one API call and return its response. Raises RuntimeError on an error status."""
        try:
            self._api.request(method, path, body, {} if body is None else {"content-type": kind})
        except ConnectionError:  # the node closed the idle connection
            self._api.close()
            self._api.request(method, path, body, {} if body is None else {"content-type": kind})
        answer = self._api.getresponse()
        content = answer.read()
        if answer.status >= 400:
            raise RuntimeError(f"{method} {path}: {answer.status} {content.decode(errors='replace')}")
        return msgspec.json.decode(content) if content[:1] in {b"{", b"["} else None

    def fresh(self, timeout_s: float) -> "NodeProcess":
        """Return a client for the same node with a new connection and the given timeout."""
        return NodeProcess(self.pid, self.api, self.ingress, timeout_s)

    def deploy(self, *specs: ServiceSpec) -> None:
        """Deploy services."""
        self.call("POST", "/v1/deploys", msgspec.json.encode(DeployRequest(specs=specs)))

    def ready(self, name: str) -> int:
        """Return the number of ready replicas of a service."""
        return int(self.call("GET", f"/v1/services/default/{name}")["service"]["ready"])

    def fetch(self, name: str) -> str | None:
        """Send a GET to a service through the proxy. Return the body if the status is 200, otherwise None."""
        return fetch_body("127.0.0.1", self.ingress, headers=(("host", domain_of(name)),))

    def remove(self, name: str) -> None:
        """Remove a service and wait until no allocation is left."""
        self.call("DELETE", f"/v1/services/default/{name}")
        until(lambda: not self.call("GET", "/v1/allocations")["allocations"], f"{name} is removed", pause_s=0.1)


def domain_of(name: str) -> str:
    """Return the domain at which the proxy serves a benchmark service."""
    return f"{name}.localhost"


def route_of(name: str) -> tuple[RouteSpec, ...]:
    """Return the routes of a benchmark service."""
    return (RouteSpec(domain=domain_of(name)),)


@contextmanager
def running_node(directory: Path, *options: str, docker_url: str = "") -> Iterator[NodeProcess]:
    """Run a node with its data under `directory`, and stop it on exit."""
    api, ingress = free_port(), free_port()
    settings = directory / "cluster.toml"
    settings.write_text(f'docker_url = "{docker_url}"\n')
    command = [
        sys.executable, "-m", "orca", "up", "--data-dir", str(directory / "node"), "--api", f"127.0.0.1:{api}",
        "--http", f"127.0.0.1:{ingress}", "--gossip", "127.0.0.1:0", "--mesh", "0", "--config", str(settings), *options,
    ]  # fmt: skip
    log = directory / "node.log"
    with log.open("ab") as output:
        process = subprocess.Popen(command, cwd=ROOT, stdout=output, stderr=output)

    def answers() -> bool:
        if process.poll() is not None:
            raise RuntimeError(f"the node exited:\n{log.read_text()[-3000:]}")
        return fetch_body("127.0.0.1", api, "/healthz") is not None

    try:
        until(answers, "the node's API responds")
        yield NodeProcess(process.pid, api, ingress)
    finally:
        process.send_signal(signal.SIGTERM)
        try:
            process.wait(20)
        except subprocess.TimeoutExpired:
            process.kill()


def join_cluster(directory: Path, member: NodeProcess, *options: str) -> None:
    """Join the node under `directory` to `member`'s cluster without starting it."""
    until(lambda: member.call("GET", "/v1/ca")["authorities"], "the cluster has its CA", pause_s=0.05)
    made = member.call("POST", "/v1/tokens")
    command = [
        sys.executable, "-m", "orca", "join", made["peer"], "--join-only", "--data-dir", str(directory / "node"),
        "--gossip", "127.0.0.1:0", "--mesh", "0", *options,
    ]  # fmt: skip
    environment = {**os.environ, "ORCA_JOIN_TOKEN": made["token"]}
    subprocess.run(command, cwd=ROOT, env=environment, check=True, capture_output=True, timeout=60)


def free_port() -> int:
    """Return a port that is currently unused."""
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        return int(sock.getsockname()[1])
