"""Observed state: the live nodes and the status of each replica, as this node sees them. No I/O.

Each status has a single writer, the replica's own node. Gossip delivers a node's updates in order, even across its
restarts, so the last update received is the newest and conflicts cannot occur. In a single-node cluster every status is
local.
"""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from consensus.scheduler.observed_state import ObservedState
from consensus.state.tables.tracked import TrackedTable
from node.core.state.sick_nodes import UNSTEADY_S, Sickness, sick_nodes, symptoms_of
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.nodes.facts import NodeFacts
from orca.model.replicas.allocation import AllocationStatus
from orca.model.replicas.replication import serves_as_owner
from orca.model.spec.service import RuntimeKind
from orca.model.units import WallMs

LOST_TOGETHER_MS: Final = 30_000
"""Gossip gives up on the nodes behind a partition one at a time, within this period."""
SHORT_STAY_MS: Final = 10_000
SHORT_STAYS_MAX: Final = 2
"""After this many short stays in a row, a node counts as absent since before the first. A starved one does no work in
them, and would otherwise never be away for long enough to be replaced."""


class ObservedTable:
    """The latest node facts and replica statuses, with a counter of user-visible changes.

    `wall` supplies the time at which a node's departure is recorded.
    """

    def __init__(self, wall: Callable[[], WallMs] = lambda: WallMs(0)) -> None:
        self._read_clock = wall
        self._last_read_ms = WallMs(0)
        self._departed: dict[NodeId, WallMs] = {}
        self._last_facts: dict[NodeId, NodeFacts] = {}
        self._host_responses: dict[NodeId, WallMs] = {}
        self._hosts_up: set[NodeId] = set()
        self._runtime_outages: dict[tuple[NodeId, RuntimeKind], WallMs] = {}
        self._stable_since: dict[NodeId, WallMs] = {}
        self._versions = TrackedTable[ServiceId, int]()
        self._nodes: dict[NodeId, NodeFacts] = {}
        self._reported: dict[NodeId, NodeFacts] = {}
        """The facts as their nodes have sent them. In `_nodes`, one that is sick accepts no work."""
        self._sick: dict[NodeId, Sickness] = {}
        self._returned: dict[NodeId, WallMs] = {}
        """When gossip last found a node that it had lost."""
        self._departures: dict[NodeId, list[WallMs]] = {}
        """A node's last departures, between which it has had only short stays."""
        self._departed_sick: dict[NodeId, WallMs] = {}
        """Since when a departed node had been sick. A starved one comes and goes, and must not start afresh."""
        self._statuses: dict[AllocationId, AllocationStatus] = {}
        self._expired: set[AllocationId] = set()
        self._changes = 0

    @property
    def statuses(self) -> dict[AllocationId, AllocationStatus]:
        """The latest status of each replica. Do not modify."""
        return self._statuses

    @property
    def nodes(self) -> dict[NodeId, NodeFacts]:
        """The nodes considered alive. Do not modify."""
        return self._nodes

    @property
    def departed(self) -> dict[NodeId, WallMs]:
        """The time at which each formerly live node departed. Do not modify."""
        return self._departed

    def view(self) -> ObservedState:
        """Return the scheduler's view of the observed state."""
        self._wall()  # notices a clock that was set back
        return ObservedState(
            nodes=self._nodes,
            statuses=self._statuses,
            departed=self._departed,
            host_responses=self._host_responses,
            hosts_up=self._hosts_up,
            status_versions=self._versions,
            runtime_outages=self._runtime_outages,
            stable_since=self._stable_since,
            last_facts=self._last_facts,
        )

    def put_status(self, status: AllocationStatus) -> bool:
        """Store a replica's status; return False if it is unchanged."""
        self._expired.discard(status.allocation)
        if self._statuses.get(status.allocation) == status:
            return False
        self._statuses[status.allocation] = status
        self._count(status.service)
        self.bump()
        return True

    def drop_status(self, allocation: AllocationId) -> None:
        """Forget a replica that was deleted from the cluster state, or whose node has been away for a while.

        A database's primary is kept until its node returns: it gets traffic for as long as no standby replaces it.
        """
        status = self._statuses.get(allocation)
        if status is not None and serves_as_owner(status) and status.node in self._departed:
            self._expired.add(allocation)
            return
        self._expired.discard(allocation)
        gone = self._statuses.pop(allocation, None)
        if gone is not None:
            self._count(gone.service)
            self.bump()

    def put_node(self, facts: NodeFacts) -> bool:
        """Store the facts that a node reports; return False if they are unchanged."""
        before = self._reported.get(facts.id)
        if before == facts:
            return False
        if facts.id in self._departed:
            self._on_return(facts.id)

        self._reported[facts.id] = facts
        self._show(facts)
        if before is None or symptoms_of(before) != symptoms_of(facts):
            self._find_sick_nodes()

        self._departed.pop(facts.id, None)
        self._departed_sick.pop(facts.id, None)
        self._last_facts.pop(facts.id, None)
        self._host_responses.pop(facts.id, None)
        self._hosts_up.discard(facts.id)
        for allocation in sorted(self._expired):
            self.drop_status(allocation)
        self.bump()
        return True

    def drop_node(self, node: NodeId) -> None:
        """Mark a node as no longer alive."""
        if node in self._nodes:
            self._last_facts[node] = self._nodes.pop(node)
            self._on_departure(node)
            if node in self._sick:
                self._departed_sick[node] = min(self._runtime_outages[node, kind] for kind in RuntimeKind)
            del self._stable_since[node]
            del self._reported[node]
            self._track_outages(node, set(), self._wall())
            self._find_sick_nodes()
            self.bump()

    def host_responded(self, node: NodeId) -> None:
        """Record that the host of a departed node is still running."""
        self._host_responses[node] = self._wall()

    def set_host_up(self, node: NodeId, *, is_up: bool) -> None:
        """Record whether the host of an absent node has responded to its last probe."""
        if is_up != (node in self._hosts_up):
            self._hosts_up.symmetric_difference_update({node})
            self.bump()

    def _wall(self) -> WallMs:
        """Return the time. If it went back, so do the recorded times, or a takeover would wait for it to catch up."""
        now_ms = self._read_clock()
        if now_ms < self._last_read_ms:
            for times in (self._departed, self._host_responses, self._stable_since, self._returned):
                times.update({node: min(at_ms, now_ms) for node, at_ms in times.items()})
            self._runtime_outages |= {key: min(at_ms, now_ms) for key, at_ms in self._runtime_outages.items()}
        self._last_read_ms = now_ms
        return now_ms

    def _on_departure(self, node: NodeId) -> None:
        """Record since when a node counts as absent."""
        now_ms = self._wall()
        returned_at_ms = self._returned.get(node)
        was_short_stay = returned_at_ms is not None and now_ms - returned_at_ms < SHORT_STAY_MS
        earlier = self._departures.get(node, []) if was_short_stay else []
        self._departures[node] = [*earlier[:SHORT_STAYS_MAX], now_ms]

        self._departed[node] = now_ms
        if len(earlier) >= SHORT_STAYS_MAX:
            self._departed[node] = min(earlier[0], now_ms)
            self._host_responses[node] = now_ms

    def _on_return(self, node: NodeId) -> None:
        """Record that a departed node is back."""
        now_ms = self._wall()
        self._returned[node] = now_ms
        if len(self._nodes) > len(self._departed):
            return

        # This node lacked a majority, so its side may have been the one that was cut off, while the others kept
        # working. The absence of those that were lost at about the same time therefore counts from now.
        self._returned.update(dict.fromkeys(self._nodes, now_ms))
        self._departures.clear()
        lost_at_ms = self._departed[node]
        for other, departed_at_ms in self._departed.items():
            if abs(departed_at_ms - lost_at_ms) <= LOST_TOGETHER_MS:
                self._departed[other] = now_ms

    def _find_sick_nodes(self) -> None:
        before = self._sick
        earliest_ms = self._wall() - UNSTEADY_S * 1000
        self._returned = {node: at_ms for node, at_ms in self._returned.items() if at_ms > earliest_ms}
        self._sick = sick_nodes(self._reported, self._returned)
        for node in before | self._sick:
            if node in self._reported:
                self._show(self._reported[node])

    def _show(self, facts: NodeFacts) -> None:
        """Put a node's facts into the table. A sick node is treated like one that has lost all its runtimes."""
        down = {runtime.kind for runtime in facts.runtimes if not runtime.is_available}
        down_since_ms = self._wall()
        sickness = self._sick.get(facts.id)
        if sickness is not None:
            facts = replace(facts, accepts_work=False, refusal=facts.refusal or sickness.reason)
            down = set(RuntimeKind)
            down_since_ms = WallMs(down_since_ms - round(sickness.unreported_s * 1000))
            down_since_ms = min(down_since_ms, self._departed_sick.get(facts.id, down_since_ms))
        self._track_outages(facts.id, down, down_since_ms)

        before = self._nodes.get(facts.id)
        if before is None or (before.runtimes, before.accepts_work) != (facts.runtimes, facts.accepts_work):
            self._stable_since[facts.id] = self._wall()
        self._nodes[facts.id] = facts

    def _track_outages(self, node: NodeId, down: set[RuntimeKind], since_ms: WallMs) -> None:
        for kind in RuntimeKind:
            if kind in down:
                self._runtime_outages.setdefault((node, kind), since_ms)
            else:
                self._runtime_outages.pop((node, kind), None)

    def _count(self, service: ServiceId) -> None:
        self._versions[service] = self._versions.get(service, 0) + 1

    def bump(self) -> None:
        """Count a user-visible change."""
        self._changes += 1

    @property
    def changes(self) -> int:
        """The number of user-visible changes so far."""
        return self._changes
