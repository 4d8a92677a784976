"""The hosts, the leader that schedules on them, and the gossip between the two."""

from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from consensus.state.commands import Command, PutServices, SpecEntry
from consensus.state.records.failover import FailoverGroup
from orca.model.failover.settings import FailoverSpec
from orca.model.ids import NodeId, ServiceName
from orca.model.spec.service import ContainerImage, MountSpec, RouteSpec, ServiceSpec
from simulations.control_plane import ControlPlane
from simulations.failover.clients import Clients
from simulations.failover.host import Host
from simulations.failover.ledger import Ledger
from simulations.failover.machine import MESH_FAULTS, PROJECT, Machine
from simulations.failover.receiver import Receiver
from simulations.failover.sender import Peers
from simulations.world import World

TICK_S: Final = 0.25
DETECTION_S: Final = 2.0
"""How long gossip takes to give a node up."""


class Cluster(ControlPlane):
    """`effects` counts how often each fault has changed what happens. Unless it `has_voters`, there is no quorum."""

    def __init__(self, world: World, size: int, fail: Callable[[str, str], None]) -> None:
        super().__init__(world, size)
        self._rng = world.random_stream("cluster")
        self.effects = Counter[str]()
        self.machines = {node: Machine(self, node, self.felt) for node in self.state.nodes}
        self.ledger = Ledger(self.machines, fail)
        peers = Peers(self.machines, self._receiver_of)
        self.hosts = {node: Host(machine, peers, self.ledger) for node, machine in self.machines.items()}
        self.clients = Clients(world, self.hosts, self.ledger)
        self.has_voters = True
        self.frontends = 2
        self._heard_at = dict.fromkeys(self.hosts, 0.0)

    @property
    def group(self) -> FailoverGroup | None:
        """The project's group in the latest state."""
        return self.state.failover.get(PROJECT)

    def felt(self, fault: str) -> None:
        """Count an effect of a fault."""
        self.effects[fault] += 1

    def commit(self, command: Command) -> str:
        """Apply a command, and return why it was rejected, if it was."""
        before = self.group
        rejection = super().commit(command)
        self.ledger.on_commit(before, self.group)
        return rejection

    def order(self, kind: Callable[..., Command], **fields: Any) -> bool:
        """Commit an operator's command; return whether it was accepted."""
        return not self.commit(kind(request_id=self.fresh(), at_ms=self.wall(), actor="test", **fields))

    def deploy(self, settings: FailoverSpec | None) -> bool:
        """Deploy the project with this setting; return whether that was accepted."""
        return self.order(PutServices, entries=self.release(settings))

    def release(self, settings: FailoverSpec | None, version: str = "1") -> tuple[SpecEntry, ...]:
        """Return the project's services, whose image has the tag `version`."""
        image = ContainerImage(image=f"shop:{version}")
        common: dict[str, Any] = {"project": PROJECT, "source": image, "failover": settings}
        database = ServiceSpec(name=ServiceName("db"), mounts=(MountSpec(target="/data", source="data"),), **common)
        route = RouteSpec(domain="shop.test", port=80)
        frontend = ServiceSpec(name=ServiceName("web"), replicas=self.frontends, routes=(route,), **common)
        return tuple(SpecEntry(spec=spec, template=version) for spec in (database, frontend))

    def tick(self) -> None:
        """Take a step on every host and on the leader, and schedule the next."""
        in_touch = [node for node in self.state.nodes if self.machines[node].is_in_touch]
        in_raft = [node for node in in_touch if not self.machines[node].suffers(*MESH_FAULTS)]
        has_leader = self.has_voters and 2 * len(in_raft) > len(self.state.nodes)
        for node, host in self.hosts.items():
            host.machine.has_quorum = has_leader and node in in_raft
            host.tick()
            self._gossip(host, is_in_touch=node in in_touch)
        self.clients.tick()
        if has_leader:
            self.plan()
        else:
            self.leads_since_ms = self.wall()
        self.ledger.check(self.state)
        self.world.after(TICK_S, self.tick)

    def _receiver_of(self, node: NodeId, group: str) -> Receiver | None:
        member = self.hosts[node].members.get(group)
        return None if member is None else member.receiver

    def _gossip(self, host: Host, *, is_in_touch: bool) -> None:
        machine, node = host.machine, host.machine.node
        if not is_in_touch:
            if self.world.now - self._heard_at[node] >= DETECTION_S:
                self.observed.drop_node(node)
                is_host_up = list(machine.faults) == ["daemon"]
                self.observed.set_host_up(node, is_up=is_host_up)
                if is_host_up:
                    self.observed.host_responded(node)
            return
        self._heard_at[node] = self.world.now
        if host.outbox and self._rng.happens(0.7) and not machine.suffers("late_gossip", "large_packets"):
            for _ in range(self._rng.between(0, len(host.outbox) - 1)):
                host.outbox.popleft()
            facts, statuses = host.outbox.popleft()
            self.observed.put_node(facts)
            for status in statuses:
                self.observed.put_status(status)
