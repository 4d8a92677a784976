"""A daemon on the loopback interface, and the commands and requests that a test sends to it.

Its files are in one temporary directory and its containers carry its cluster's label, so `running_node` leaves nothing
behind however the test ends. Its log is kept if the test fails.
"""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.support import failure_logs, fork_server
from tests.support.commands import Finished
from tests.support.http_client import Reply, fetch
from tests.support.images import docker, remove_by_label
from tests.support.paths import ROOT
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, until

PORT_OFFSET = int(os.environ.get("PYTEST_XDIST_WORKER", "gw-1").removeprefix("gw")) + 1
"""Gives each worker's nodes their own service addresses. Of the nodes that share a range, only one serves DNS."""


@dataclass
class Node:
    """One node. `options` go to `orca up`; `config` is the text of its TOML file; `env` is added to its environment."""

    directory: Path
    options: tuple[str, ...] = ()
    config: str = ""
    program: tuple[str, ...] = ("orca",)
    """The module to run, and the arguments that go before `up`."""
    api: int = field(default_factory=free_port)
    ingress: int = field(default_factory=free_port)
    process: "subprocess.Popen[bytes] | None" = None
    cluster: str = ""
    env: Mapping[str, str] = field(default_factory=dict)
    port_offset: int = 0
    """`api` and `ingress` include it. The node adds it to any other port in `options` and `config`."""

    popen = staticmethod(fork_server.popen)
    """A test that needs a cold start replaces this with `subprocess.Popen`."""

    @property
    def data(self) -> Path:
        return self.directory / "data"

    @property
    def log(self) -> str:
        path = self.directory / "log"
        return path.read_text(errors="replace") if path.exists() else ""

    @property
    def pid(self) -> int:
        assert self.process is not None
        return self.process.pid

    def up_command(self) -> list[str]:
        """Return the command line that starts the node."""
        path = self.directory / "cluster.toml"
        path.write_text(self.config)
        api, ingress = (f"127.0.0.1:{port - self.port_offset}" for port in (self.api, self.ingress))
        return [
            sys.executable, "-m", *self.program, "up", "--data-dir", str(self.data), "--api", api, "--http", ingress,
            "--gossip", "127.0.0.1:0", "--mesh", "0", "--config", str(path), *self.options,
            *(("--port-offset", str(self.port_offset)) if self.port_offset else ()),
        ]  # fmt: skip

    def launch(self, log_name: str = "node", **variables: str) -> None:
        """Start the process with `variables` added to its environment, and do not wait."""
        path = self.directory / "log"
        environ = {**os.environ, **self.env, **variables}
        with path.open("ab") as log:
            self.process = self.popen(self.up_command(), cwd=ROOT, stdout=log, stderr=log, env=environ)
        failure_logs.follow(log_name, path, self.process)

    def start(self) -> None:
        """Start the node and wait until its API responds."""
        self.launch()
        until(self.answers, "the node's API responds")
        self.cluster = self.get("/v1/status").json()["cluster"]

    def run_up(self) -> Finished:
        """Run an `orca up` that is expected to fail."""
        options = {"input": b"", "timeout": PATIENCE_S, "cwd": ROOT, "env": {**os.environ, **self.env}}
        done = fork_server.run(self.up_command(), **options)
        return Finished(("up",), done.returncode, done.stdout.decode(), done.stderr.decode())

    def answers(self) -> bool:
        assert self.process is not None
        assert self.process.poll() is None, f"the node ended with {self.process.returncode}:\n{self.log}"
        try:
            return fetch(self.api, "GET", "/healthz", timeout_s=2).status == 200
        except OSError:
            return False

    def kill(self) -> None:
        """`kill -9`."""
        assert self.process is not None
        self.process.kill()
        self.process.wait(10)

    def stop(self) -> int:
        """Send SIGTERM and return the exit code."""
        assert self.process is not None
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(20)

    # ------------------------------------------------------------------ commands and requests

    def cli(self, *args: str, stdin: bytes | None = None, timeout_s: float = 90.0, cwd: Path | None = None) -> Finished:
        """Run `orca ARGS` against the node."""
        done = fork_server.run(
            [sys.executable, "-m", "orca", *args],
            input=b"" if stdin is None else stdin,
            timeout=timeout_s,
            cwd=cwd or self.directory,
            env=self.environ(),
        )
        return Finished(args, done.returncode, done.stdout.decode(), done.stderr.decode())

    def environ(self) -> dict[str, str]:
        """Return the environment for a command that connects to the node."""
        return {**os.environ, "ORCA_NODE": f"http://127.0.0.1:{self.api}", "PYTHONPATH": str(ROOT), "COLUMNS": "200"}

    def get(self, path: str, **settings: Any) -> Reply:
        return fetch(self.api, "GET", path, **settings)

    def post(self, path: str, body: Any = None, **settings: Any) -> Reply:
        headers = {"content-type": "application/json"}
        return fetch(self.api, "POST", path, body=json.dumps(body or {}).encode(), headers=headers, **settings)

    def deploy_text(self, text: str, project: str = "default") -> Reply:
        """Deploy the services in a TOML text, as `curl --data-binary @service.toml` does."""
        headers = {"content-type": "application/toml"}
        return fetch(self.api, "POST", f"/v1/deploys?project={project}", body=text.encode(), headers=headers)

    def through_proxy(self, path: str, host: str = "localhost", **settings: Any) -> Reply:
        return fetch(self.ingress, "GET", path, **{"headers": {"host": host}, **settings})

    # ------------------------------------------------------------------ state

    def file(self, name: str, text: str | bytes) -> str:
        """Write a file in the node's directory and return its path."""
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(text.encode() if isinstance(text, str) else text)
        return str(path)

    def service(self, name: str) -> Any:
        """Return the view of the service `project/name`."""
        reply = self.get(f"/v1/services/{name}")
        assert reply.status == 200, reply.text
        return reply.json()["service"]

    def copies(self, name: str) -> list[Any]:
        """Return the replicas of a service that are meant to run."""
        reply = self.get(f"/v1/allocations?service={name}")
        found = reply.json()["allocations"] if reply.status == 200 else []
        return [one for one in found if one["desired"] == "running"]

    def ready(self, name: str, count: int) -> list[Any] | None:
        """Return the replicas if there are exactly `count` and all are ready, else None."""
        replicas = self.copies(name)
        return replicas if len(replicas) == count and all(one["is_ready"] for one in replicas) else None

    def wait_ready(self, name: str, count: int = 1, timeout_s: float = PATIENCE_S) -> list[Any]:
        return until(lambda: self.ready(name, count), f"{count} ready replicas of {name}", timeout_s)

    def wait_rollout(self, name: str, state: str, timeout_s: float = PATIENCE_S) -> Any:
        """Return the service's view once its rollout is in `state`."""

        def look() -> Any:
            view = self.service(name)
            return view if view["rollout"]["state"] == state else None

        return until(look, f"the rollout of {name} is {state}", timeout_s)

    def events(self, **filters: str) -> list[Any]:
        query = "&".join(f"{key}={value}" for key, value in {"after": "0", "limit": "1000", **filters}.items())
        found: list[Any] = self.get(f"/v1/events?{query}").json()["events"]
        return found

    def containers(self, *, service: str = "", host: str = "", every: bool = False) -> list[str]:
        """Return the IDs of the cluster's running containers, or of all with `every`."""
        labels = [f"orca.cluster={self.cluster}", *([f"orca.service={service}"] if service else [])]
        filters = [part for label in labels for part in ("--filter", f"label={label}")]
        return docker("ps", "-q", "--no-trunc", *(("-a",) if every else ()), *filters, host=host).split()

    def started_at(self, *, service: str = "") -> dict[str, str]:
        """Return the start time of each running container. One that a rollout removes meanwhile is left out."""
        times = {}
        for container in self.containers(service=service):
            try:
                times[container] = docker("inspect", "--format", "{{.State.StartedAt}}", container).strip()
            except subprocess.CalledProcessError:
                if container in self.containers(service=service):
                    raise
        return times


@contextlib.contextmanager
def running_node(
    *options: str,
    config: str = "",
    needs_docker: bool = True,
    engine: str = "",
    start: bool = True,
    env: Mapping[str, str] | None = None,
    program: tuple[str, ...] = ("orca",),
    port_offset: int = PORT_OFFSET,
) -> Iterator[Node]:
    """Run a node in a temporary directory. With `needs_docker=False` it runs only Wasm."""
    with tempfile.TemporaryDirectory(prefix="orca-node-", ignore_cleanup_errors=True) as made:
        more = () if needs_docker else ("--no-docker",)
        node = Node(Path(made), options=(*more, *options), config=config, env=env or {}, program=program)
        node.port_offset = port_offset if needs_docker else 0
        try:
            if start:
                node.start()
            yield node
        finally:
            if node.process is not None and node.process.poll() is None:
                node.kill()
            if node.cluster and needs_docker:
                remove_by_label(f"orca.cluster={node.cluster}", host=engine)
