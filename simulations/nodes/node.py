"""A simulated host and its daemon, whose components are connected as in a real node (`node.agent.agent`)."""

from collections.abc import Callable, Mapping
from typing import Any, Final

import msgspec

from consensus.commit_index_sync import LEADERLESS_START_S, is_ready_to_start
from consensus.replica import AppliedCommand
from consensus.scheduler.observed_state import ObservedState
from consensus.state.commands import Command
from gossip.facts import FactLearned, FactRemoved
from gossip.serf import MemberStatus, StatusChange
from gossip.serf.effects import StatusChanged as MembersChanged
from gossip.swim_and_serf_messages import Address
from node.cluster.membership.gossip_node_types import GossipNode
from node.cluster.membership.peer_facts import NODE_KEY, PeerFacts, fact_of, status_key
from node.core.services.permit import Permit
from node.core.state.observed_state import ObservedTable
from node.mesh.stream_purpose import Purpose
from node.runtime.interface import RuntimeEvent, RuntimeStateChanged
from node.workloads.health.machine import HealthTransition
from node.workloads.reconciler.events_and_effects import (
    Assignment,
    RecordEvent,
    RuntimeReported,
    StartProbes,
    StatusChanged,
    StatusDropped,
    StopProbes,
)
from node.workloads.reconciler.machine import Reconciler
from node.workloads.reconciler_adapter import AssignmentTracker, is_final, verdict_of
from orca.config import ReconcilerConfig
from orca.model.ids import AllocationId, NodeId
from orca.model.nodes.facts import NodeFacts
from orca.model.nodes.members import MemberState
from orca.model.replicas.allocation import AllocationStatus
from orca.model.units import Instant, WallMs
from simulations.gossip_cluster.member import Member
from simulations.nodes.container_engine import Container, Engine
from simulations.nodes.ingress import Ingress
from simulations.nodes.leases import LeaseDriver, Watchdog
from simulations.nodes.mesh import Connection, SimulatedMesh
from simulations.nodes.prober import Prober
from simulations.nodes.process_lifetime import ProcessLifetime
from simulations.nodes.raft_replica import ReplicaHost
from simulations.nodes.reconciler import ReconcilerDriver
from simulations.nodes.state_feed import Feed
from simulations.nodes.voter_controller import VoterController
from simulations.world import World

EPOCH_MS: Final = 1_800_000_000_000
_HERE: Final = frozenset({MemberStatus.ALIVE, MemberStatus.LEAVING})
_STATES: Final = {
    MemberStatus.ALIVE: MemberState.ALIVE,
    MemberStatus.LEAVING: MemberState.LEAVING,
    MemberStatus.LEFT: MemberState.LEFT,
    MemberStatus.FAILED: MemberState.FAILED,
}


class Host:
    """The state that outlives the daemon: disk, engine and clocks. `session` is the running daemon, if any."""

    reconciler_type: type[Reconciler] = Reconciler

    def __init__(
        self,
        facts: NodeFacts,
        world: World,
        member: Member,
        replica: ReplicaHost,
        wires: SimulatedMesh,
        *,
        watch: Callable[[Host, str, Container], None],
        planned: Callable[[Host, Command, ObservedState], None],
    ) -> None:
        self.node = facts.id
        self.facts = facts
        self.world = world
        self.member = member
        self.replica = replica
        self.mesh = wires
        self.planned = planned
        self.wall_skew_ms = 0
        self.incarnations = 0
        self.is_permanently_down = False
        self.session: Daemon | None = None
        self.ended: dict[AllocationId, AllocationStatus] = {}
        replica.on_crash = self.crash
        self.engine = Engine(
            self.node, world, self.wall, lambda word, one: watch(self, word, one), lambda: replica.state
        )
        self.watchdog = Watchdog(world, self.engine, replica.local_now, replica.clock.world)

    def wall(self) -> WallMs:
        """Return the host's wall clock time."""
        return WallMs(EPOCH_MS + int(self.world.now * 1000) + self.wall_skew_ms)

    @property
    def is_up(self) -> bool:
        """Whether the daemon is running."""
        return self.session is not None

    def start(self, seeds: Mapping[NodeId, Address]) -> None:
        """Start the daemon. `seeds` are the gossip addresses of its peers."""
        if self.is_up or self.is_permanently_down:
            return
        self.incarnations += 1
        session = self.session = self._new_daemon()
        session.start(tuple(seeds.values()))

    def _new_daemon(self) -> Daemon:
        return Daemon(self)

    def crash(self) -> None:
        """Kill the daemon. Containers keep running."""
        session, self.session = self.session, None
        if session is None:
            return
        session.lifetime.end()
        self.engine.publish = None
        self.replica.outside = None
        self.mesh.detach(self.node)
        self.member.crash()
        self.replica.crash()

    def lose_power(self) -> None:
        """Kill the daemon and all containers."""
        self.crash()
        self.engine.power_off()
        self.watchdog.lose_power()

    def pause(self, seconds: float) -> None:
        """Pause the daemon. Containers keep running."""
        if self.session is not None:
            self.session.lifetime.pause(seconds)
            self.member.pause(seconds)
            self.replica.pause(seconds)


class Daemon:
    """One incarnation of the daemon. It routes events between the Raft replica, the reconciler and gossip."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.node = host.node
        self.world = host.world
        self.replica = host.replica
        self.lifetime = ProcessLifetime(self.world)
        self.observed = ObservedTable(self.wall)
        self.is_live = False
        self._own = AssignmentTracker(self.node)
        self._facts = host.facts
        self._is_store_full = False
        self._members: dict[NodeId, MemberStatus] = {}
        self._published_facts: dict[str, bytes] = {}
        name = f"{self.node}/{host.incarnations}"
        chance = self.world.random_stream(f"{name}/parts")
        config = ReconcilerConfig()
        machine = host.reconciler_type(self.node, config, self.world.random_stream(f"{name}/reconciler"), host.ended)
        self.reconciler = ReconcilerDriver(self.lifetime, machine, host.engine, self, config, chance, self)
        self.prober = Prober(self.lifetime, host.engine, chance, self, self._health_changed)
        self.ingress = Ingress(
            self.node, self.lifetime, host.mesh, self.observed, self.replica, chance, others=self.others
        )
        self.feed = Feed(self.node, self.lifetime, host.mesh, self.replica, chance, self._feed_sources)
        self.voter_controller = VoterController(self.lifetime, self.replica, self.observed, self.sightings)
        self.leases = LeaseDriver(
            self.node, self.lifetime, host.mesh, self.replica, host.watchdog, self.wall, self._permits_changed
        )
        self._known = PeerFacts(self.observed)
        self._known.changed.subscribe(self.peers_changed)
        for status in host.ended.values():
            self.observed.put_status(status)
        self.observed.put_node(self._facts)

    def wall(self) -> WallMs:
        """Return the host's wall clock time."""
        return self.host.wall()

    def now(self) -> Instant:
        """Return the host's monotonic time."""
        return self.replica.local_now()

    # Startup.

    def start(self, seeds: tuple[Address, ...]) -> None:
        """Start the components in dependency order."""
        self.replica.outside = self
        self.replica.start()
        if self.lifetime.is_over:
            return  # crashed during its first write
        self.host.mesh.attach(self.node, self._accept)
        self.host.member.start(seeds)
        self.feed.start()
        self.voter_controller.start()
        self._go_live_when_ready(self.replica.local_now() + LEADERLESS_START_S)

    def _go_live_when_ready(self, give_up_at: float) -> None:
        if is_ready_to_start(self.replica.machine, self.replica.local_now(), give_up_at):
            self.is_live = True
            self._publish_fact(NODE_KEY, msgspec.msgpack.encode(self._facts))
            self._assign()
            self.host.engine.publish = self._queue_runtime_event
            self._runtime_published(RuntimeStateChanged(state=self.host.engine.runtime_state()))
        else:
            self.lifetime.after(0.05, lambda: self._go_live_when_ready(give_up_at))

    # Mesh.

    def _accept(self, wire: Connection, peer: NodeId, purpose: Purpose) -> None:
        def hear(payload: bytes) -> None:
            if purpose is Purpose.INTENT:
                self.feed.serve(wire, payload)
            elif purpose is Purpose.LEASES:
                self.leases.serve(wire, peer, payload)
            else:
                self.ingress.serve(wire, peer, payload)

        wire.on_payload[self.node] = lambda payload: self.lifetime.do(lambda: hear(payload))

    def others(self) -> list[NodeId]:
        """Return the live peers."""
        return [node for node, status in self._members.items() if status in _HERE]

    def _feed_sources(self) -> list[NodeId]:
        return self.others() or [node for node in self.replica.state.nodes if node != self.node]

    # Gossip.

    def on_gossip_event(self, news: Any) -> None:
        """Handle an event from this node's gossip."""
        match news:
            case FactLearned():
                if news.writer != self.node:
                    self._known.learn(news, is_ours=self._is_ours(NodeId(news.writer)))
            case MembersChanged(change=change, members=members):
                for member in members:
                    self._member_changed(change, NodeId(member.node), member.status)

    def _is_ours(self, node: NodeId) -> bool:
        return node in self._members and node in self.replica.state.nodes

    def _member_changed(self, change: StatusChange, node: NodeId, status: MemberStatus) -> None:
        if node == self.node:
            return
        is_new = node not in self._members or change is StatusChange.JOINED
        if change is StatusChange.REAPED:
            self._members.pop(node, None)
            self._known.depart(node)
            return
        self._members[node] = status
        if status in _HERE:
            if is_new:
                self._recall(node)
        else:
            self._known.depart(node)

    def _recall(self, node: NodeId) -> None:
        for fact in self.host.member.machine.facts.facts_of(node):
            learned = FactLearned(writer=node, key=fact.key, version=fact.version, value=fact.value)
            self._known.learn(learned, is_ours=self._is_ours(node))

    def sightings(self) -> dict[NodeId, GossipNode]:
        """Return the cluster's nodes as seen by gossip."""
        now = self.world.now
        found = {}
        for member in self.host.member.machine.serf.members():
            node = NodeId(member.node)
            if node in self.replica.state.nodes:
                state, age_s = _STATES[member.status], now - member.changed_at
                found[node] = GossipNode(node=node, name=member.node, zone="", state=state, state_age_s=age_s)
        return found

    def peers_changed(self) -> None:
        """Update routes and plans after a peer's facts changed."""
        if self.is_live:
            self._recheck_routes()
            self.replica.observed_changed()

    def _recheck_routes(self) -> None:
        self.ingress.recheck_drains()

    def _publish_fact(self, key: str, value: bytes) -> None:
        if self._published_facts.get(key) != value:
            self._published_facts[key] = value
            self.host.member.submit(fact_of(key, value))

    # Raft replica.

    def observed_state(self) -> ObservedState:
        """Return the observed state for the scheduler."""
        return self.observed.view()

    def planned(self, command: Command, observed: ObservedState) -> None:
        """Publish a plan that this node proposes as leader."""
        self.host.planned(self.host, command, observed)

    def applied(self, commands: list[AppliedCommand]) -> None:
        """Handle the state changes made by `commands`."""
        self.feed.applied()
        if self.is_live:
            self._on_store_write()
            self._assign()

    def restored(self) -> None:
        """Handle a state restored from a peer's snapshot."""
        self.applied([])

    def group_changed(self) -> None:
        """Handle a change of leader or membership."""
        self.observed.bump()
        self.lifetime.after(0.0, self.feed.check_source)

    def outranked(self, epoch: int) -> None:
        """Fail: this simulation never forces a new quorum."""
        raise AssertionError(f"{self.node} is outranked by epoch {epoch}")

    def noted(self, message: str) -> None:
        """Add a message to the trace."""
        self.world.note(f"{self.node}: {message}")

    def store_refused(self, reason: str) -> None:
        """Stop accepting work until the store accepts writes again."""
        if not self._is_store_full:
            self._is_store_full = True
            self._put_facts(accepts_work=False, refusal=f"its store takes no write: {reason}")

    def _on_store_write(self) -> None:
        if self._is_store_full:
            self._is_store_full = False
            self._put_facts(accepts_work=True, refusal="")

    def _permits_changed(self) -> None:
        if self.is_live:
            self._assign()

    def _permits(self) -> Mapping[AllocationId, Permit]:
        return self.leases.permits(self.replica.state)

    def _assign(self) -> None:
        changed = self._own.changed(self.replica.state, self._permits())
        if changed is not None:
            self.reconciler.post(changed)
        self.observed.bump()
        self._recheck_routes()

    # Reconciler.

    def perform(self, effect: StartProbes | StopProbes | StatusChanged | StatusDropped | RecordEvent) -> None:
        """Handle an effect of the reconciler."""
        match effect:
            case StartProbes():
                self.prober.start(effect.allocation, effect.spec)
            case StopProbes():
                self.prober.stop(effect.allocation)
            case StatusChanged():
                self._put_status(effect.status)
                self.leases.on_status(effect.status)
            case StatusDropped():
                self.observed.drop_status(effect.allocation)
                if self._published_facts.pop(status_key(effect.allocation), None) is not None:
                    self.host.member.submit(FactRemoved(key=status_key(effect.allocation), is_urgent=True))
                self.host.ended.pop(effect.allocation, None)
                self.replica.observed_changed()
            case RecordEvent():
                self.world.note(f"{self.node}: {effect.message}")

    def drain(self, assignment: Assignment, timeout_s: float, then: Callable[[], None]) -> None:
        """Call `then` once no node has a request in flight to the replica, or on timeout."""
        self.ingress.drain(assignment.allocation.id, timeout_s, then)

    def _put_status(self, status: AllocationStatus) -> None:
        self._publish_fact(status_key(status.allocation), msgspec.msgpack.encode(status))
        if not self.observed.put_status(status):
            return
        if is_final(status):
            self.host.ended[status.allocation] = status
        self._recheck_routes()
        self.replica.observed_changed()

    def _queue_runtime_event(self, event: RuntimeEvent) -> None:
        self.lifetime.after(0.0, lambda: self._runtime_published(event))

    def _runtime_published(self, event: RuntimeEvent) -> None:
        if isinstance(event, RuntimeStateChanged):
            self._put_facts(runtimes=(event.state,))
        self.reconciler.post(RuntimeReported(event=event))

    def _health_changed(self, allocation: AllocationId, transition: HealthTransition) -> None:
        self.reconciler.post(verdict_of(allocation, transition))

    def _put_facts(self, **changes: Any) -> None:
        self._facts = msgspec.structs.replace(self._facts, **changes)
        self._publish_fact(NODE_KEY, msgspec.msgpack.encode(self._facts))
        if self.observed.put_node(self._facts) and self.is_live:
            self.replica.observed_changed()
