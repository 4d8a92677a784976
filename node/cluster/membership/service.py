"""The backend-independent membership service that the rest of the node uses."""

import logging
import random
from collections.abc import Callable
from typing import Final

import msgspec
import structlog
import trio

from gossip.codec import PacketCodec
from gossip.effects import LogMessage, MessageLevel
from gossip.facts import (
    FactLearned,
    FactRemoved,
    FrameReceived,
    Paused,
    PeerAppeared,
    PeerDeparted,
    Resumed,
    SendBulk,
    SendFacts,
    frame_sender,
)
from gossip.membership_interface import (
    EventReceived,
    KeyOperation,
    Member,
    MembersChanged,
    MembershipEvent,
    MemberStatus,
)
from gossip.membership_interface import StatusChange as Change
from gossip.serf import Left, NameLost, RotationEnded
from gossip.swim_and_serf_messages import Address
from node.cluster.cut_off import may_be_cut_off
from node.cluster.membership.backend_interface import MembershipBackend, Sinks
from node.cluster.membership.embedded_backend import EmbeddedGossip
from node.cluster.membership.gossip_key_replication import KeyLedger, primary_key, record_key
from node.cluster.membership.gossip_node_types import GossipNode
from node.cluster.membership.gossip_state_store import GossipStore
from node.cluster.membership.keyring import GossipKeyring, raw_key
from node.cluster.membership.member_events import MemberEventRecorder
from node.cluster.membership.nodes_from_gossip import cluster_nodes
from node.cluster.membership.peer_facts import (
    BLOCKED_KEY,
    NODE_KEY,
    RATES_KEY,
    TRAFFIC_KEY,
    PeerFacts,
    encode_blocked,
    fact_of,
    status_key,
    unblocks_rollout,
)
from node.cluster.membership.sidecar_failure_detector import HEARTBEAT_S, HeartbeatTracker
from node.cluster.membership.tags import CLUSTER_TAG, is_sidecar, mesh_of, node_of
from node.cluster.membership.views import key_report, removed_view, silent_view
from node.core.monitoring.event_identity import Record
from node.core.monitoring.traffic_report import TrafficReport, encode_traffic
from node.mesh.driver import MeshAddress
from node.mesh.length_prefixed_stream import FrameStream
from node.store.lmdb_environment import Environment
from node.store.node_identity import Identity
from orca.config import GossipBackend, GossipSection
from orca.errors import InvalidRequestError, NotAvailableError, OrcaError
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.nodes.facts import NodeFacts
from orca.model.nodes.members import GossipReply, KeyReport, MemberState, MemberView
from orca.model.replicas.allocation import AllocationStatus
from orca.model.units import Instant, WallMs
from orca.timing.backoff import Backoff
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.gossip")
# Not `_log`'s methods: looking one up at import would bind it to structlog's default configuration.
_LEVELS: Final = {
    MessageLevel.DEBUG: logging.DEBUG,
    MessageLevel.INFO: logging.INFO,
    MessageLevel.WARNING: logging.WARNING,
}
_LIVE_STATUSES: Final = (MemberStatus.ALIVE, MemberStatus.LEAVING)
SEED_RETRY: Final = Backoff(first_s=0.5, max_s=15.0, jitter=(0.5, 1.0))
KEY_LISTING_S: Final = 60.0
HEARTBEAT: Final = b""
"""An empty frame, which only proves that its sender is alive."""


class Membership:
    """The node's gossip membership. `record` records member events.

    `seeds` are peers to join through. `belongs` returns whether a node is in the cluster, `removed_at` when it was
    removed, and `address_of` its last known mesh address. `send_frame` sends facts or a heartbeat over the mesh, and
    `key_ledger` distributes new keys there. `members_changed` is called when a node joins, leaves or changes. `left` is
    set once this node has gracefully and permanently left the gossip pool.
    """

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        config: GossipSection,
        identity: Identity,
        clock: Clock,
        environment: Environment,
        known: PeerFacts,
        record: Record,
        *,
        zone: str = "",
        seeds: tuple[str, ...] = (),
        belongs: Callable[[NodeId], bool] = lambda _: True,
        removed_at: Callable[[NodeId], WallMs | None] = lambda _: None,
        address_of: Callable[[NodeId], MeshAddress | None] = lambda _: None,
        send_frame: Callable[[NodeId, bytes], None] = lambda _node, _frame: None,
        key_ledger: Callable[[], KeyLedger | None] = lambda: None,
        members_changed: Callable[[], None] = lambda: None,
    ) -> None:
        self.send_frame = send_frame
        self._key_ledger = key_ledger
        self.left = trio.Event()
        self.members_changed = members_changed
        self._seeds = (*config.seeds, *seeds)
        self._belongs = belongs
        self._removed_at = removed_at
        self._address_of = address_of
        self._trusted: frozenset[NodeId] = frozenset()
        self._identity = identity
        self._clock = clock
        self._known = known
        known.on_unreadable.subscribe(_log_unreadable)
        self._events = MemberEventRecorder(record, self.cut_off_observer)
        self.peer_returned_at: Instant | None = None
        """When a node that had failed was last seen to return."""
        self._heartbeats = HeartbeatTracker(clock.now())
        self._is_beside = trio.Event()
        self._members: dict[NodeId, Member] = {}
        self._ids: dict[str, NodeId] = {}
        self._published: dict[str, bytes] = {}
        self._strange_frames = 0
        self.ring = GossipKeyring(config, GossipStore(environment))
        sinks = Sinks(self._on_effect, self._on_notification)
        self._backend: MembershipBackend
        if config.backend is GossipBackend.SERF:
            from node.cluster.membership.serf_backend import SerfBackend

            self._backend = SerfBackend(
                config, identity, clock, random.Random(), zone=zone, chronicle=self._events, sinks=sinks
            )
        else:
            self._backend = EmbeddedGossip(config, identity, clock, environment, self.ring, zone=zone, sinks=sinks)

    async def run(
        self,
        port: int,
        mesh: MeshAddress | None = None,
        *,
        task_status: trio.TaskStatus[Address] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Run until cancelled, advertising the `mesh` address. Reports the gossip address through `task_status`.

        Raises AddressInUseError, InvalidConfigError, StoreCorruptError.
        """
        self.ring.load()  # also with a sidecar agent: joining nodes receive the keys from this node
        async with trio.open_nursery() as nursery:
            address = await nursery.start(self._backend.run, port, mesh)
            for key, value in self._published.items():
                self._tell(key, value)
            nursery.start_soon(self._run_heartbeats)
            if self._seeds:
                nursery.start_soon(self._find_cluster)
            task_status.started(address)

    async def _find_cluster(self) -> None:
        """Retry the seeds until one responds. Peers saved before a restart are dialled independently."""
        failures = 0
        while True:
            try:
                joined = await self._backend.cluster.join(self._seeds, is_replaying=True)
            except OrcaError as error:
                if not failures:
                    _log.warning("no seed responded; retrying", reasons=error.message)
            else:
                _log.info("joined the gossip pool", answered=joined)
                return
            failures += 1
            await trio.sleep(SEED_RETRY.delay_s(failures, random.random()))

    # ----------------------------------------------------------------- notifications

    def _on_effect(self, news: object) -> None:
        """Handle a fact or gossip effect. Must not block."""
        match news:
            case FactLearned():
                if news.writer != self._identity.node:
                    self._known.learn(news, is_ours=self._is_ours(NodeId(news.writer)))
            case SendFacts(node=node, payload=payload) | SendBulk(node=node, payload=payload):
                if self._is_ours(NodeId(node)):
                    self.send_frame(NodeId(node), payload)
            case LogMessage(message=message, level=level):
                _log.log(_LEVELS[level], message)
            case NameLost(owner=owner):
                self._events.name_lost(owner)
            case Left():
                self.left.set()

    def _on_notification(self, news: MembershipEvent) -> None:
        match news:
            case MembersChanged(change=change, members=members):
                for member in members:
                    self._on_change(change, member)
            case EventReceived():
                self._events.announced(news)

    def _on_change(self, change: Change, member: Member) -> None:
        node = node_of(member)
        if node == self._identity.node:
            return
        if self._is_superseded(node, member):
            self._ids.pop(member.node, None)
            self._events.changed(change, member)
            return
        before = self._ids.get(member.node)
        is_ours = node is not None and member.tags.get(CLUSTER_TAG) == self._identity.cluster
        if before is not None and (before != node or not is_ours or change is Change.REAPED):
            self._forget(before)
            del self._members[before], self._ids[member.node]
        if node is not None and is_ours and change is not Change.REAPED:
            if change is Change.JOINED and before == node:
                self.peer_returned_at = self._clock.now()
            self._members[node], self._ids[member.node] = member, node
            if member.status in _LIVE_STATUSES:
                self._on_alive(node, member, is_new=before != node or change is Change.JOINED)
            else:
                self._forget(node)
        self._events.changed(change, member)
        self.members_changed()

    def _is_superseded(self, node: NodeId | None, member: Member) -> bool:
        """Return whether the node is alive as another member, after a backend switch or an agent rename."""
        known = None if node is None else self._members.get(node)
        if known is None or known.node == member.node:
            return False
        return known.status in _LIVE_STATUSES and member.status not in _LIVE_STATUSES

    def _on_alive(self, node: NodeId, member: Member, *, is_new: bool) -> None:
        """Track a live node of this cluster and reapply its known facts."""
        if is_sidecar(member):
            self._heartbeats.expect(node, self._clock.now())
            self._is_beside.set()
        if is_new:
            self._reapply_facts(node)

    def _is_ours(self, node: NodeId) -> bool:
        """Return whether `node` is a member and is in the cluster state; tags alone are not trusted."""
        return node in self._members and self._belongs(node)

    def nodes_changed(self) -> None:
        """Apply the facts of newly admitted nodes and drop those of removed nodes."""
        if not self._backend.is_running:
            return
        believed = frozenset(node for node in self._members if self._is_ours(node))
        for node in sorted(believed - self._trusted):
            self._reapply_facts(node)
        for node in sorted(self._members.keys() - believed):
            self._forget(node)
        self._trusted = believed

    def _reapply_facts(self, node: NodeId) -> None:
        for fact in self._backend.facts.facts_of(str(node)):
            self._known.learn(
                FactLearned(writer=str(node), key=fact.key, version=fact.version, value=fact.value),
                is_ours=self._is_ours(node),
            )

    def _forget(self, node: NodeId) -> None:
        self._heartbeats.forget(node)
        self._known.depart(str(node))

    # ---------------------------------------------------------------- over the mesh

    async def serve_facts(self, peer: NodeId, frames: FrameStream) -> None:
        """Receive facts and heartbeats from `peer` until it closes the connection."""
        while payloads := await frames.receive_some():
            for payload in payloads:
                self._on_frame(peer, payload)

    def _on_frame(self, peer: NodeId, payload: bytes) -> None:
        member = self._members.get(peer)
        if self._heartbeats.record(peer, self._clock.now()) and member is not None:
            self._backend.tell(PeerAppeared(node=str(peer), address=member.address))
            self._reapply_facts(peer)
            self._events.heard(member)
        if payload == HEARTBEAT or member is None:
            return
        if frame_sender(payload) == peer:
            self._backend.tell(FrameReceived(payload=payload))
        else:
            self._strange_frames += 1

    async def _run_heartbeats(self) -> None:
        """Send heartbeats if this node uses a sidecar agent, and detect peers whose heartbeats stopped."""
        while True:
            if not (self._backend.is_beside or self._heartbeats):
                self._is_beside = trio.Event()
                await self._is_beside.wait()
            for node in self._heartbeats.check_timeouts(self._clock.now()):
                self._known.depart(str(node))
                self._backend.tell(PeerDeparted(node=str(node)))
                self._events.silent(self._members[node])
            if self._backend.is_beside:
                for node, member in self._members.items():
                    if member.status is MemberStatus.ALIVE:
                        self.send_frame(node, HEARTBEAT)
            await trio.sleep(HEARTBEAT_S)

    # -------------------------------------------------------------------- publishing

    def tell_node(self, facts: NodeFacts) -> None:
        """Publish this node's facts without blocking."""
        self._publish(NODE_KEY, msgspec.msgpack.encode(facts))

    def tell_status(self, status: AllocationStatus) -> None:
        """Publish the status of a local allocation."""
        self._publish(status_key(status.allocation), msgspec.msgpack.encode(status), is_urgent=unblocks_rollout(status))

    def drop_status(self, allocation: AllocationId) -> None:
        """Withdraw the status of a removed allocation. A restart waits for that."""
        self._withdraw(status_key(allocation), is_urgent=True)

    def tell_rates(self, rates: dict[int, int]) -> None:
        """Publish this node's request rates on rate-limited routes, or withdraw them if empty."""
        if rates:
            self._publish(RATES_KEY, msgspec.msgpack.encode(rates))
        else:
            self._withdraw(RATES_KEY)

    def tell_traffic(self, report: TrafficReport) -> None:
        """Publish this node's recent responses of services in trouble, or withdraw them if empty."""
        if report.services:
            self._publish(TRAFFIC_KEY, encode_traffic(report))
        else:
            self._withdraw(TRAFFIC_KEY)

    def tell_blocked(self, blocked: dict[ServiceId, str]) -> None:
        """Publish why services wait according to this leader, or withdraw it if empty."""
        if blocked:
            self._publish(BLOCKED_KEY, encode_blocked(blocked))
        else:
            self._withdraw(BLOCKED_KEY)

    def _withdraw(self, key: str, *, is_urgent: bool = False) -> None:
        if self._published.pop(key, None) is not None and self._backend.is_running:
            self._backend.tell(FactRemoved(key=key, is_urgent=is_urgent))

    def _publish(self, key: str, value: bytes, *, is_urgent: bool = False) -> None:
        if self._published.get(key) == value:
            return
        self._published[key] = value
        self._tell(key, value, is_urgent=is_urgent)

    def _tell(self, key: str, value: bytes, *, is_urgent: bool = False) -> None:
        if not self._backend.is_running:
            return
        try:
            self._backend.tell(fact_of(key, value, is_urgent=is_urgent))
        except OrcaError as error:
            _log.warning("failed to publish fact", key=key, reason=error.message)

    # ---------------------------------------------------------- for other components

    @property
    def is_sealed(self) -> bool:
        """Whether gossip is encrypted, with either backend."""
        return self._backend.is_running and self._backend.status().is_encrypted

    @property
    def is_delegated(self) -> bool:
        """Whether a sidecar agent runs gossip, in which case this node cannot send gossip pings."""
        return self._backend.is_beside

    def cut_off_observer(self) -> str:
        """Return this node's name while it may be cut off from the cluster; empty otherwise."""
        health_score = 0 if self._backend.is_beside else self.health_score  # an agent does not tell whom it hears
        return self._identity.name if may_be_cut_off(self.members(), health_score) else ""

    def mesh_address(self, node: NodeId) -> MeshAddress | None:
        """Return the mesh address of `node` from gossip, else the last known one, else None."""
        member = self._members.get(node)
        told = None if member is None or not self._belongs(node) else mesh_of(member)
        return told or self._address_of(node)

    def codec(self) -> PacketCodec:
        """Return a codec with the current keys, for pings outside the protocol."""
        return PacketCodec(self.ring.codec_ring)

    def announce_move(self, host: str) -> None:
        """Tell the other nodes this host's new address. A sidecar agent speaks for itself. Does not block."""
        if isinstance(self._backend, EmbeddedGossip):
            self._backend.announce_move(host)

    def leave(self) -> None:
        """Announce that this node is leaving. Does not block."""
        self._backend.leave()

    def sightings(self) -> dict[NodeId, GossipNode]:
        """Return this cluster's nodes as seen by gossip."""
        if not self._backend.is_running:
            return {}
        found = cluster_nodes(self.members(), str(self._identity.cluster))
        return {node: sight for node, sight in found.items() if self._belongs(node)}

    # ------------------------------------------------------------------- for the API

    @property
    def health_score(self) -> int:
        """The local health score; 0 is healthy."""
        return self._backend.health_score

    def members(self) -> tuple[MemberView, ...]:
        """Return all members, including this node, sorted by name."""
        now = self._clock.now()
        views = []
        for view in self._backend.views():
            removed_at = None if view.id is None else self._removed_at(view.id)
            silent_since = None if view.id is None else self._heartbeats.silent_since(view.id)
            if removed_at is not None:
                view = removed_view(view, max(0, self._clock.wall() - removed_at))
            elif silent_since is not None:
                view = silent_view(view, silent_since, now)
            views.append(view)
        return tuple(sorted(views, key=lambda view: (view.name, view.address)))

    def describe(self, reply: Callable[..., GossipReply]) -> GossipReply:
        """Return gossip statistics; `reply` adds the observation metadata."""
        status, facts = self._backend.status(), self._backend.facts
        strange = {"mesh_frames_of_others": self._strange_frames} if self._strange_frames else {}
        return reply(
            address=status.address,
            profile=status.profile,
            is_encrypted=status.is_encrypted,
            is_paused=facts.is_paused,
            health_score=self._backend.health_score,
            fact_bytes=facts.held_bytes,
            counts=status.counts,
            drops={**status.drops, **strange},
            queues=status.queues,
            agent=status.agent,
            problem=status.problem,
            rpc=status.rpc,
        )

    def pause(self, *, is_paused: bool) -> None:
        """Pause or resume fact exchange; membership is not affected."""
        self._backend.tell(Paused() if is_paused else Resumed())
        _log.warning("fact exchange paused" if is_paused else "fact exchange resumed")

    async def send_event(self, name: str, payload: str) -> None:
        """Broadcast a user event. Raises InvalidRequestError if it is too large or has no name."""
        if not name:
            raise InvalidRequestError("an event name is required")
        await self._backend.cluster.send_event(name, payload.encode())

    async def list_keys(self) -> KeyReport:
        """List the keys installed on the members. Raises NotAvailableError."""
        with trio.move_on_after(KEY_LISTING_S):
            return key_report(await self._backend.cluster.change_keys(KeyOperation.LIST))
        raise NotAvailableError(f"the members did not respond within {KEY_LISTING_S:g} s")

    async def rotate_keys(self, key: str, *, allow_absent: bool) -> tuple[tuple[KeyReport, ...], RotationEnded]:
        """Rotate the cluster's gossip key to `key`, or to a generated one.

        Gossip members, including agents, get it through key queries; offline and sidecar nodes get it over the mesh.
        Raises ConflictError during another rotation, InvalidRequestError for an invalid key or unencrypted gossip,
        NotAvailableError on timeout.
        """
        new = raw_key(key)
        ledger = self._key_ledger()
        since = 0 if ledger is None else ledger.version
        reports, end = await self._backend.rotate(new, allow_absent=allow_absent)
        if end is None:
            raise NotAvailableError("the key rotation timed out; see `orca gossip keys list`")
        if end.is_done and ledger is not None:
            end = await record_key(ledger, new, since, end)
        return tuple(reports), end

    async def show_key(self) -> str:
        """Return the primary key in base64, for a joining agent. Raises InvalidRequestError if there is none."""
        return await primary_key(self._backend.cluster, self.ring, is_beside=self._backend.is_beside)

    def plain_agents(self) -> list[str]:
        """Return the names of live members that are not Orca nodes."""
        return [view.name for view in self.members() if view.id is None and view.state is MemberState.ALIVE]


def _log_unreadable(fact: FactLearned, reason: str) -> None:
    _log.warning("failed to decode fact", writer=fact.writer, key=fact.key, reason=reason)
