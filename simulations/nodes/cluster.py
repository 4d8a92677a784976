"""The nodes of a simulated cluster and the networks between them."""

import base64
from collections.abc import Callable, Iterable
from typing import Any, Final

from consensus.founding import founding_write
from consensus.log_store_interface import LogWrite
from consensus.scheduler.observed_state import ObservedState
from consensus.state.cluster import ClusterState
from consensus.state.commands import Command
from consensus.state.commands.base import SCHEMA
from consensus.state.records.nodes import NodeRecord
from consensus.subgroup import target_size
from gossip.machine import config_of
from gossip.swim import ORCA
from orca.model.ids import NodeId, StateRevision
from orca.model.nodes.facts import NodeFacts
from orca.model.units import Bytes, MilliCpu, WallMs
from simulations.checker_base import CheckerSet
from simulations.gossip_cluster.group import Group
from simulations.gossip_cluster.member import Member
from simulations.network import Network
from simulations.nodes.container_engine import Container
from simulations.nodes.mesh import SimulatedMesh
from simulations.nodes.node import EPOCH_MS, Daemon, Host
from simulations.nodes.raft_replica import NodeTuning, ReplicaHost
from simulations.world import RandomStream, World

CPU_MILLI: Final = 4000
MEMORY_BYTES: Final = 8 * 2**30
Link = tuple[NodeId, NodeId]


class Ids:
    """A source of ids drawn from a random stream."""

    def __init__(self, chance: RandomStream) -> None:
        self._rng = chance

    def fresh(self) -> str:
        """Return 12 lowercase base32 characters."""
        return base64.b32encode(self._rng.randbytes(8)).decode().lower()[:12]


class Listeners:
    """Subscribers to container events and to the leaders' plans."""

    def __init__(self) -> None:
        self.containers: list[Callable[[Host, str, Container], None]] = []
        self.plans: list[Callable[[Host, Command, ObservedState], None]] = []

    def publish_container(self, host: Host, word: str, container: Container) -> None:
        """Publish a container event."""
        for hear in self.containers:
            hear(host, word, container)

    def publish_plan(self, host: Host, command: Command, observed: ObservedState) -> None:
        """Publish a plan."""
        for hear in self.plans:
            hear(host, command, observed)


class Cluster:
    """A cluster of `count` hosts, all admitted. The first few are the voters."""

    def __init__(
        self,
        world: World,
        count: int,
        judge: CheckerSet,
        tuning: NodeTuning,
        *,
        host_type: type[Host] = Host,
        replica_type: type[ReplicaHost] = ReplicaHost,
    ) -> None:
        self.world = world
        self.listeners = Listeners()
        self.group = Group(world, config_of(ORCA))
        self.group.listeners.append(self._on_gossip_event)
        self.network: Network[bytes] = Network(world, name="mesh")
        self.mesh = SimulatedMesh(world, self.network)
        self.hosts: dict[NodeId, Host] = {}
        names = [NodeId(f"n{number}") for number in range(1, count + 1)]
        first = _first_write(names)
        for name in names:
            member = self.group.add()
            assert member.node == name, "members are counted as nodes are"
            ids = Ids(world.random_stream(f"{name}/ids"))
            replica = replica_type(name, frozenset(), world, self.network, judge, tuning, ids)
            replica.disk.write(first)
            self.hosts[name] = host_type(
                _facts(name),
                world,
                member,
                replica,
                self.mesh,
                watch=self.listeners.publish_container,
                planned=self.listeners.publish_plan,
            )

    def _on_gossip_event(self, member: Member, news: Any) -> None:
        session = self.hosts[NodeId(member.node)].session
        if session is not None:
            session.lifetime.do(lambda: session.on_gossip_event(news))

    def start(self, host: Host) -> None:
        """Start the host's daemon, with all other nodes as gossip seeds."""
        others = (one for one in self.hosts.values() if one is not host)
        host.start({one.node: one.member.address for one in others})

    def start_all(self) -> None:
        """Start every host that is not permanently down."""
        for host in self.hosts.values():
            self.start(host)

    @property
    def sessions(self) -> list[Daemon]:
        """The running daemons."""
        return [one.session for one in self.hosts.values() if one.session is not None]

    @property
    def leader(self) -> Host | None:
        """The leader of the highest term, among those that have applied all entries of earlier terms."""
        leaders = [one for one in self.hosts.values() if one.replica.is_established_leader]
        return max(leaders, key=lambda one: one.replica.machine.term) if leaders else None

    def cut(self, ways: Iterable[Link]) -> None:
        """Drop all gossip and mesh traffic on these links."""
        for sender, to in ways:
            self.network.cut(sender, to)
            self.group.network.cut(self.hosts[sender].member.address, self.hosts[to].member.address)

    def restore(self, ways: Iterable[Link]) -> None:
        """Undo `cut`."""
        for sender, to in ways:
            self.network.restore(sender, to)
            self.group.network.restore(self.hosts[sender].member.address, self.hosts[to].member.address)


def _facts(name: NodeId) -> NodeFacts:
    return NodeFacts(
        id=name,
        name=str(name),
        version="simulated",
        architecture="x86_64",
        cpu_milli=MilliCpu(CPU_MILLI),
        memory_bytes=Bytes(MEMORY_BYTES),
    )


def _first_write(names: list[NodeId]) -> LogWrite:
    """Build the initial contents of every disk: all nodes are admitted, and the first few are voters."""
    state = ClusterState(revision=StateRevision(1), plan_revision=StateRevision(1), schema=SCHEMA)
    for name in names:
        state.nodes[name] = NodeRecord(id=name, name=str(name), admitted_at_ms=WallMs(EPOCH_MS), schema=SCHEMA)
    return founding_write(names[: target_size(len(names))], state)
