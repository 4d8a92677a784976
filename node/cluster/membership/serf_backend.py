"""Membership through a sidecar Serf agent: the agent supplies the member list, and facts travel over the mesh.

Serf has no facts, and its alternatives (512-byte tags, 512-byte events that are never retransmitted) are too small and
lossy for allocation health. So the `gossip.facts` state machine runs here too, with the agent's members as peers and
its frames on authenticated, reliable mesh connections. Nodes with embedded gossip respond to such peers over the mesh
as well, so a cluster can switch backends one node at a time.

The agent cannot tell whether its node is alive: see `sidecar_failure_detector`.

The node stores its ID and its other `tags` on the agent and restores them when they are missing (an agent loses them on
restart). An agent that is down or rejects the key is not fatal: the last member list goes stale, workloads keep
running, API calls report the reason, and the node reconnects indefinitely.
"""

import math
from collections.abc import Sequence
from typing import Final

import msgspec
import structlog
import trio

from gossip.events import Tick
from gossip.facts import Facts, FactsConfig, FactsEvent, PeerAppeared, PeerDeparted
from gossip.membership_interface import KeyReport as MembersKeyReport
from gossip.membership_interface import Member, MembersChanged, MembershipEvent, MemberStatus, StatusChange
from gossip.rpc.external_agent import SerfMembership
from gossip.serf import RotationEnded
from gossip.serf.coordinates import distance_s
from gossip.serf.key_management import Rotation
from gossip.swim_and_serf_messages import Address
from node.cluster.membership.backend_interface import GossipStatus, Sinks
from node.cluster.membership.member_events import MemberEventRecorder
from node.cluster.membership.tags import CLUSTER_TAG, ID_TAG, OWN_TAGS, mesh_of, node_of, own_tags
from node.cluster.membership.views import agent_member_view, key_report
from node.mesh.driver import MeshAddress
from node.store.node_identity import Identity
from orca.build_commit import commit
from orca.config import GossipSection
from orca.errors import ConflictError, ForbiddenError, InvalidRequestError, OrcaError
from orca.model.nodes.members import KeyReport, MemberView
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Clock, Rng

_log = structlog.get_logger("orca.gossip")
FIRST_LIST_S: Final = 3.0
"""Time to wait for the agent at startup; after it, the node starts without the agent."""
REFUSED_RETRY_S: Final = 15.0
"""Retry interval after the agent rejected the key, which needs an operator to fix."""
MAINTENANCE_S: Final = 1.0
DISTANCES_S: Final = 10.0
DISTANCES_MAX: Final = 256
"""Members whose RTT is estimated per round; each costs one RPC to the agent."""
ROTATION_S: Final = 300.0
_LIVE_STATUSES: Final = (MemberStatus.ALIVE, MemberStatus.LEAVING)


class SerfBackend:
    """A `MembershipBackend` that delegates to a sidecar Serf agent."""

    is_beside = True

    def __init__(
        self,
        config: GossipSection,
        identity: Identity,
        clock: Clock,
        rng: Rng,
        *,
        zone: str,
        chronicle: MemberEventRecorder,
        sinks: Sinks,
    ) -> None:
        self._agent = Address(config.agent.host, config.agent.port)
        self._identity = identity
        self._clock = clock
        self._zone = zone
        self._events = chronicle
        self._sinks = sinks
        self.facts = Facts(FactsConfig(), str(identity.node), clock.wall(), rng, clock.now())
        self.cluster = SerfMembership(self._agent, config.agent.key, rng)
        self.cluster.subscribe(self._on_notification)
        self._is_running = False
        self._since: dict[str, Instant] = {}
        self._distances: dict[str, float] = {}
        self._stats: dict[str, dict[str, str]] = {}
        self._was_connected: bool | None = None
        self._refusal = ""
        self._others_seen: dict[str, int] = {}
        self._is_rotating = False
        self._mesh: MeshAddress | None = None
        self._wake = trio.Event()

    async def run(
        self, port: int, mesh: MeshAddress | None, *, task_status: trio.TaskStatus[Address] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Follow the agent until cancelled. Ignores `port` and reports the agent's RPC address."""
        del port
        self._mesh = mesh
        self._is_running = True
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._run_timer)
            nursery.start_soon(self._follow)
            with trio.move_on_after(FIRST_LIST_S):
                while not (self.cluster.is_connected or self._refusal):  # noqa: ASYNC110 - it has a deadline
                    await trio.sleep(0.05)
            nursery.start_soon(self._maintain)
            nursery.start_soon(self._measure)
            task_status.started(self._agent)

    async def _follow(self) -> None:
        """Stream the agent's member list, reconnecting after a rejection or a leave."""
        while True:
            try:
                await self.cluster.run()
            except ForbiddenError as error:
                self._refusal = f"the Serf agent at {self._agent} rejects gossip.agent.key: {error.message}"
            else:
                self._refusal = f"the Serf agent at {self._agent} has left its cluster"
            self._note_absence()
            await trio.sleep(REFUSED_RETRY_S)
            self._refusal = ""

    # ------------------------------------------------------------------- maintenance

    async def _maintain(self) -> None:
        while True:
            if self.cluster.is_connected:
                if self._was_connected is not True:
                    self._was_connected = True
                    self._refusal = ""
                    self._events.agent_found(self._agent)
                await self._sync_tags()
            else:
                self._note_absence()
            await trio.sleep(MAINTENANCE_S)

    def _note_absence(self) -> None:
        if self._was_connected is not False:
            self._was_connected = False
            self._events.agent_lost(self._problem())

    def _problem(self) -> str:
        """Return why the agent is unavailable."""
        if self.cluster.is_connected:
            return ""
        return self._refusal or f"the Serf agent at {self._agent} is unreachable: {self.cluster.absence}"

    async def _sync_tags(self) -> None:
        """Set this node's tags on the agent if they are missing or differ."""
        own = self._own_member()
        if own is None:
            return
        wanted = own_tags(
            name=self._identity.name,
            cluster=self._identity.cluster,
            commit=commit(),
            zone=self._zone,
            mesh=self._mesh,
            at=own.address.host,
        ) | {ID_TAG: str(self._identity.node)}
        if {tag: own.tags[tag] for tag in OWN_TAGS if tag in own.tags} == wanted:
            return
        other = own.tags.get(ID_TAG)
        if other is not None and other != self._identity.node:
            self._others_seen[other] = self._others_seen.get(other, 0) + 1
            if self._others_seen[other] == 2:  # the first time, the tag may be left over from an earlier node
                self._events.agent_shared(self._agent, other)
        try:
            await self.cluster.change_tags(wanted, [tag for tag in OWN_TAGS if tag in own.tags and tag not in wanted])
        except OrcaError as error:
            _log.warning("failed to set tags on the Serf agent", reason=error.message)

    def _own_member(self) -> Member | None:
        return next((member for member in self.cluster.members() if member.node == self.cluster.node), None)

    async def _measure(self) -> None:
        """Poll the agent for statistics and coordinates, which it does not stream."""
        while True:
            if self.cluster.is_connected:
                try:
                    self._stats = {section: dict(values) for section, values in (await self.cluster.stats()).items()}
                    await self._measure_distances()
                except OrcaError as error:
                    _log.debug("failed to query the Serf agent", reason=error.message)
            await trio.sleep(DISTANCES_S)

    async def _measure_distances(self) -> None:
        own = await self.cluster.coordinate(self.cluster.node)
        living = [member.node for member in self.cluster.members() if member.status in _LIVE_STATUSES]
        for node in living[:DISTANCES_MAX] if own is not None else []:
            place = await self.cluster.coordinate(node)
            if own is not None and place is not None:
                self._distances[node] = distance_s(own, place)
        self._distances = {node: self._distances[node] for node in living if node in self._distances}

    # ----------------------------------------------------------------- notifications

    def _on_notification(self, news: MembershipEvent) -> None:
        """Handle a notification from the agent without blocking."""
        self._sinks.take_news(news)
        if isinstance(news, MembersChanged):
            for member in news.members:
                self._on_change(news.change, member)

    def _on_change(self, change: StatusChange, member: Member) -> None:
        now = self._clock.now()
        if change is StatusChange.REAPED:
            self._since.pop(member.node, None)
        elif change is not StatusChange.UPDATED:
            self._since[member.node] = now
        node = node_of(member)
        if node is None or node == self._identity.node:
            return
        is_ours = member.tags.get(CLUSTER_TAG) == self._identity.cluster and mesh_of(member) is not None
        if is_ours and member.status in _LIVE_STATUSES and change is not StatusChange.REAPED:
            self.tell(PeerAppeared(node=str(node), address=member.address))
        elif not any(node_of(other) == node and other.status in _LIVE_STATUSES for other in self.cluster.members()):
            self.tell(PeerDeparted(node=str(node)))

    # ------------------------------------------------------------------------- facts

    def tell(self, event: FactsEvent) -> None:
        """Step the facts state machine without blocking."""
        for effect in self.facts.step(event, self._clock.now()):
            self._sinks.publish(effect)
        self._wake.set()

    async def _run_timer(self) -> None:
        while True:
            self._wake = trio.Event()
            wait_s = max(0.0, self.facts.deadline() - self._clock.now())
            with trio.move_on_after(wait_s if wait_s < math.inf else math.inf) as scope:
                await self._wake.wait()
            if scope.cancelled_caught:
                self.tell(Tick())

    # ------------------------------------------------------------------------- reads

    @property
    def is_running(self) -> bool:
        """Whether the backend has started."""
        return self._is_running

    @property
    def health_score(self) -> int:
        """The agent's health score."""
        return _number(self._stats.get("serf", {}).get("health_score", ""))

    def views(self) -> list[MemberView]:
        """Return the members last reported by the agent."""
        now = self._clock.now()
        told_at = Instant(now - self.cluster.list_age_s())
        return [
            agent_member_view(
                member,
                observer=self.cluster.node,
                since=self._since.get(member.node, now),
                told_at=told_at,
                rtt_s=self._distances.get(member.node),
                now=now,
            )
            for member in self.cluster.members()
        ]

    def status(self) -> GossipStatus:
        """Return the agent's statistics, which may be a few seconds old."""
        own = self._own_member()
        serf = self._stats.get("serf", {})
        return GossipStatus(
            address="" if own is None else str(own.address),
            profile="of the agent",
            is_encrypted=serf.get("encrypted") == "true",
            counts={name: int(value) for name, value in sorted(serf.items()) if value.isdecimal()},
            drops={f"facts_{cause}": count for cause, count in self.facts.drops.items()},
            queues={name: _number(serf.get(f"{name}_queue", "")) for name in ("intent", "event", "query")},
            agent=str(self._agent),
            problem=self._problem(),
        )

    # ---------------------------------------------------------------------- commands

    def leave(self) -> None:
        """Do nothing: the agent stays in its gossip pool, and the Raft log defines cluster membership."""

    async def rotate(self, key: bytes, *, allow_absent: bool) -> tuple[Sequence[KeyReport], RotationEnded | None]:
        """Rotate the key on all agents, in the same steps as embedded gossip.

        Raises ConflictError during another rotation, InvalidRequestError if members are down or gossip is unencrypted,
        NotAvailableError without an agent.
        """
        if self._is_rotating:
            raise ConflictError("a gossip key rotation is already running on this node")
        absent = self._absent()
        if absent and not allow_absent:
            raise InvalidRequestError(
                f"cannot rotate the key: failed members would be locked out: {', '.join(absent)}",
                hint="wait for them, remove them with `serf force-leave`, or pass --allow-absent",
            )
        self._is_rotating = True
        try:
            with trio.move_on_after(ROTATION_S):
                return await self._rotate(Rotation(key), allow_absent=allow_absent)
        finally:
            self._is_rotating = False
        return (), None

    async def _rotate(
        self, rotation: Rotation, *, allow_absent: bool
    ) -> tuple[Sequence[KeyReport], RotationEnded | None]:
        reports: list[KeyReport] = []
        order = rotation.current_command()
        while True:
            step, attempt = rotation.step, rotation.attempt
            report = _with_silent(await self.cluster.change_keys(order.operation, order.key))
            reports.append(key_report(report, attempt, step.value))
            move = rotation.after(report, () if allow_absent else self._absent())
            if isinstance(move, RotationEnded):
                return reports, move
            order = move

    def _absent(self) -> list[str]:
        return [member.node for member in self.cluster.members() if member.status is MemberStatus.FAILED]


def _with_silent(report: MembersKeyReport) -> MembersKeyReport:
    """Add a summary of the members that did not respond; the agent only reports their number."""
    missing = report.expected - report.answered
    if missing <= 0 or report.silent:
        return report
    return msgspec.structs.replace(report, silent=(f"{missing} of {report.expected} members",))


def _number(text: str) -> int:
    return int(text) if text.isdecimal() else 0
