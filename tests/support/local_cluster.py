"""A cluster of daemons on one host, which tests can kill and pause.

The nodes have fixed ports, so their peers find them again after a restart. None runs Docker.
"""

import contextlib
import faulthandler
import os
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from orca.model.deploys.requests import DeployRequest
from orca.model.ids import ServiceName
from orca.model.spec.service import ContainerImage, PullPolicy, ServiceSpec
from tests.support.daemon import Node
from tests.support.http_client import Reply
from tests.support.ports import free_port
from tests.support.waiting import until

SETTLE_S = 60.0
"""The time allowed for a cluster to converge on a host with two busy cores."""
CHANGED = (200, 201, 202)
"""The statuses of a successful change."""


@dataclass
class Peer(Node):
    """A cluster node. `host` is the address that its peers use. With a `token` it joins `peers` when it starts."""

    name: str = "n1"
    host: str = "127.0.0.1"
    peers: tuple[str, ...] = ()
    token: str = ""
    gossip: int = field(default_factory=free_port)
    mesh: int = field(default_factory=free_port)
    id: str = ""
    is_paused: bool = False

    def up_command(self) -> list[str]:
        command = super().up_command()
        for option, value in (("--gossip", f"{self.host}:{self.gossip}"), ("--mesh", str(self.mesh))):
            command[command.index(option) + 1] = value
        if self.token:
            at = command.index("up")
            command[at : at + 1] = ["join", *self.peers]
        return [*command, "--name", self.name, "--no-docker"]

    @property
    def address(self) -> str:
        """The address at which other nodes join."""
        return f"{self.host}:{self.mesh}"

    @property
    def gossip_address(self) -> str:
        """The address at which a plain Serf agent joins."""
        return f"{self.host}:{self.gossip}"

    def make_token(self, uses: int = 1, **fields: Any) -> str:
        """Create a join token as soon as the cluster can."""

        def ask() -> str | None:
            reply = self.post("/v1/tokens", {"uses": uses, **fields})
            return str(reply.json()["token"]) if reply.status == 201 else None

        return until(ask, f"{self.name} creates a token", SETTLE_S)

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    @property
    def is_active(self) -> bool:
        """Whether it is running and not paused."""
        return self.is_running and not self.is_paused

    def spawn(self) -> None:
        """Start the node without waiting for it."""
        assert not self.is_running, f"{self.name} is already running"
        self.is_paused = False
        self.launch(self.name, ORCA_JOIN_TOKEN=self.token)

    def wait_up(self, timeout_s: float = SETTLE_S) -> None:
        """Wait until the node's API responds."""
        until(self.answers, f"the API of {self.name} responds", timeout_s)
        self.token = ""  # later starts need no token
        self.id = self.id or self.get("/v1/node").json()["facts"]["id"]

    def start(self) -> None:
        self.spawn()
        self.wait_up()

    def pause(self) -> None:
        """SIGSTOP."""
        os.kill(self.pid, signal.SIGSTOP)
        self.is_paused = True

    def resume(self) -> None:
        """SIGCONT."""
        os.kill(self.pid, signal.SIGCONT)
        self.is_paused = False

    def quorum(self) -> dict[str, Any] | None:
        """Return `GET /v1/quorum`, or None if the node does not respond."""
        try:
            reply = self.get("/v1/quorum", timeout_s=2)
        except OSError:
            return None
        found: dict[str, Any] | None = reply.json() if reply.status == 200 else None
        return found

    def write(self, name: str, word: str, request_id: str = "", timeout_s: float = 10.0, padding: int = 0) -> Reply:
        """Deploy service `name` without replicas, with the value in its image tag.

        Raises OSError without a response.
        """
        image = ContainerImage(image=f"word:{word}", pull=PullPolicy.NEVER)
        env = {"PADDING": "x" * padding} if padding else {}
        spec = ServiceSpec(name=ServiceName(name), source=image, replicas=0, env=env)
        body = msgspec.to_builtins(DeployRequest(specs=(spec,)))
        if request_id:
            body["request_id"] = request_id
        return self.post("/v1/deploys", body, timeout_s=timeout_s)

    def values(self, name: str) -> list[str]:
        """Return the values written to `name` according to this node, oldest first."""
        reply = self.get(f"/v1/services/default/{name}/history", timeout_s=5)
        if reply.status == 404:
            return []
        assert reply.status == 200, reply.text
        return [one["workload"].removeprefix("word:") for one in reversed(reply.json()["revisions"])]


class Cluster:
    """The nodes of one cluster, in order of creation."""

    def __init__(
        self,
        directory: Path,
        count: int,
        config: str = "",
        hosts: Sequence[str] = (),
        ingress: tuple[int, int] | None = None,
    ) -> None:
        """With `ingress`, node N serves HTTP and HTTPS on these two ports of 127.0.0.N."""
        self.nodes: list[Peer] = []
        for number in range(count):
            name = f"n{number + 1}"
            (directory / name).mkdir()
            host = hosts[number] if hosts else "127.0.0.1"
            options: tuple[str, ...] = ("--label", f"zone=z{number}")
            if ingress is not None:
                options += ("--http", f"127.0.0.{number + 1}:{ingress[0]}", "--https", str(ingress[1]))
            self.nodes.append(Peer(directory / name, name=name, host=host, config=config, options=options))

    def start(self) -> None:
        """Create the cluster on the first node and join the others to it."""
        founder, *others = self.nodes
        founder.start()
        token = founder.make_token(len(others)) if others else ""
        for node in others:
            node.peers, node.token = (founder.address,), token
            node.spawn()
        for node in others:
            node.wait_up()

    def restart_dead(self) -> None:
        """Start every node that does not run."""
        dead = [node for node in self.nodes if not node.is_running]
        for node in dead:
            node.spawn()
        for node in dead:
            node.wait_up()

    def kill_all(self) -> None:
        """Send SIGKILL to all nodes before waiting for any."""
        for node in self.nodes:
            if node.is_running:
                os.kill(node.pid, signal.SIGKILL)
        for node in self.nodes:
            if node.process is not None:
                node.process.wait(10)

    @property
    def running(self) -> list[Peer]:
        return [node for node in self.nodes if node.is_active]

    def by_id(self, node: str) -> Peer:
        (found,) = (one for one in self.nodes if one.id == node)
        return found

    def leader(self) -> Peer | None:
        """Return the running node that claims leadership in the highest term."""
        found: tuple[int, Peer] | None = None
        for node in self.running:
            quorum = node.quorum()
            leads = quorum is not None and quorum["leader"] == quorum["observation"]["observer"]
            if quorum is not None and leads and (found is None or quorum["term"] > found[0]):
                found = (quorum["term"], node)
        return None if found is None else found[1]

    def wait_leader(self, other_than: Peer | None = None) -> Peer:
        def look() -> Peer | None:
            leader = self.leader()
            return None if leader is other_than else leader

        return until(look, "another node leads" if other_than else "a node leads", SETTLE_S)

    def voters(self, node: Peer) -> list[str]:
        """Return the names of the voters according to `node`."""
        quorum = node.quorum()
        members = [] if quorum is None else quorum["members"]
        return sorted(one["name"] for one in members if one["role"] in {"leader", "voter"})

    def minority(self, rng, leader, *, has_leader):
        """Choose one of three voters, and half of the nodes without a vote."""
        names = until(lambda: self.voters(leader), "the leader lists the voters")
        followers = [node for node in self.nodes if node.name in names and node is not leader]
        others = [node for node in self.nodes if node.name not in names]
        return [leader if has_leader else rng.choice(followers), *rng.sample(others, len(others) // 2)]

    def wait_settled(self, voters: int = 3, timeout_s: float = SETTLE_S) -> Peer:
        """Return the leader once all running nodes agree on it, on the voters and on the applied index."""
        seen: dict[str, Any] = {}

        def look() -> Peer | None:
            views = {node.name: (node.quorum(), self.voters(node)) for node in self.running}
            seen.update(views)
            if not views or any(quorum is None for quorum, _ in views.values()):
                return None
            facts = {
                (quorum["leader"], quorum["epoch"], quorum["applied_index"], *names)
                for quorum, names in views.values()
                if quorum is not None
            }
            voter_names = next(iter(views.values()))[1]
            running = {node.name for node in self.running}
            if len(facts) != 1 or len(voter_names) != voters or not set(voter_names) <= running:
                return None
            leader = next(iter(facts))[0]
            return self.by_id(leader) if leader is not None else None

        try:
            return until(look, f"{voters} running voters and one agreed leader", timeout_s)
        except AssertionError:
            show_views(seen)
            raise

    def write(
        self, name: str, word: str, request_id: str = "", through: Peer | None = None, padding: int = 0
    ) -> dict[str, Any]:
        """Write through any node, retrying under one request ID for up to `SETTLE_S`."""
        request_id = request_id or f"{name}-{word}-{time.monotonic_ns()}"
        order = [through] if through else self.running

        def attempt() -> dict[str, Any] | None:
            for node in order:
                with contextlib.suppress(OSError):
                    reply = node.write(name, word, request_id, timeout_s=3, padding=padding)
                    if reply.status in CHANGED:
                        done: dict[str, Any] = reply.json()
                        return done
            return None

        return until(attempt, f"{word} is written to {name}", SETTLE_S)

    def wait_values(self, name: str, values: Sequence[str], nodes: Sequence[Peer] = ()) -> None:
        """Wait until every running node has exactly these values for `name`."""
        for node in nodes or self.running:
            until(has_values(node, name, list(values)), f"{node.name} has {values} in {name}", SETTLE_S)


def has_values(node: Peer, name: str, values: list[str]) -> Callable[[], bool]:
    """Return a check that `node` has exactly these values for `name`."""
    return lambda: node.values(name) == values


def allow_more_time(seconds: float = 300.0) -> None:
    """Restart pytest's timeout, for a long test that is making progress."""
    faulthandler.dump_traceback_later(seconds, exit=True, file=sys.__stderr__ or sys.stderr)


def show_views(seen: Mapping[str, Any]) -> None:
    """Print each node's last view of the Raft group."""
    for name, (quorum, voters) in seen.items():
        keys = ("term", "epoch", "leader", "commit_index", "applied_index", "wanted", "last_change")
        print(name, voters, None if quorum is None else {key: quorum.get(key) for key in keys})  # noqa: T201


@contextlib.contextmanager
def running_cluster(
    count: int,
    config: str = "",
    hosts: Sequence[str] = (),
    directory: Path | None = None,
    ingress: tuple[int, int] | None = None,
    *,
    program: tuple[str, ...] = ("orca",),
) -> Iterator[Cluster]:
    """Run a cluster of `count` joined nodes, which are killed at the end."""
    with contextlib.ExitStack() as stack:
        if directory is None:
            made = stack.enter_context(tempfile.TemporaryDirectory(prefix="orca-cluster-", ignore_cleanup_errors=True))
            directory = Path(made)
        cluster = Cluster(directory, count, config, hosts, ingress)
        for node in cluster.nodes:
            node.program = program
        stack.callback(cluster.kill_all)
        cluster.start()
        yield cluster
