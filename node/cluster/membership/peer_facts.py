"""Apply the facts of other nodes to the observed state. No I/O."""

from collections.abc import Mapping
from typing import ClassVar, Final

import msgspec

from gossip.facts import FactLearned, FactWritten
from node.core.monitoring.traffic_report import TrafficReport
from node.core.state.observed_state import ObservedTable
from node.core.tasks.callback_hooks import Hook
from orca.errors import UNREADABLE
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.nodes.facts import NodeFacts
from orca.model.replicas.allocation import TERMINAL_PHASES, AllocationStatus

DIAL_FIX: Final = "open that TCP port to the other nodes, or set gossip.advertise to an address that they can reach"
NODE_KEY: Final = "node"
STATUS_PREFIX: Final = "status/"
RATES_KEY: Final = "rates"
TRAFFIC_KEY: Final = "traffic"
BLOCKED_KEY: Final = "blocked"
BLOCKED_BYTES_MAX: Final = 48 * 1024
_blocked_decoder: Final = msgspec.msgpack.Decoder(dict[str, list[ServiceId]])
_traffic_decoder: Final = msgspec.msgpack.Decoder(TrafficReport)
_node_decoder: msgspec.msgpack.Decoder[NodeFacts] = msgspec.msgpack.Decoder(NodeFacts)
_rates_decoder: msgspec.msgpack.Decoder[dict[int, int]] = msgspec.msgpack.Decoder(dict[int, int])
_status_decoder: msgspec.msgpack.Decoder[AllocationStatus] = msgspec.msgpack.Decoder(AllocationStatus)


class PeerFacts:
    """Decodes facts from this cluster's nodes into the observed state and counts those it cannot decode."""

    STATUS_TTL_S: ClassVar[float] = 30.0

    def __init__(self, beliefs: ObservedTable) -> None:
        self._observed = beliefs
        self.unreadable = 0
        self.blocked: dict[NodeId, dict[ServiceId, str]] = {}
        """The reasons that services wait, from each node that considers itself the leader."""
        self.changed = Hook[[]]()
        """Called when the observed state changed."""
        self.on_rates = Hook[[NodeId, dict[int, int]]]()
        """Called with a node's request rates on rate-limited routes; empty if it is idle or gone."""
        self.on_traffic = Hook[[NodeId, TrafficReport]]()
        """Called with a node's recent responses of services in trouble; empty if it has none or is gone."""
        self.on_unreadable = Hook[[FactLearned, str]]()
        """Called with a fact that cannot be decoded, and the reason."""

    def learn(self, fact: FactLearned, *, is_ours: bool) -> None:
        """Apply a fact, unless it comes from a node outside this cluster."""
        if not is_ours:
            return
        try:
            if fact.key == NODE_KEY:
                self._learn_node(fact)
            elif fact.key.startswith(STATUS_PREFIX):
                self._learn_status(fact)
            elif fact.key == BLOCKED_KEY:
                self._learn_blocked(fact)
                return
            elif fact.key == RATES_KEY:
                self.on_rates(NodeId(fact.writer), {} if fact.value is None else _rates_decoder.decode(fact.value))
                return
            elif fact.key == TRAFFIC_KEY:
                report = TrafficReport() if fact.value is None else _traffic_decoder.decode(fact.value)
                self.on_traffic(NodeId(fact.writer), report)
                return
            self.changed()
        except UNREADABLE as error:
            self.unreadable += 1
            self.on_unreadable(fact, str(error))

    def depart(self, node: str) -> None:
        """Forget a node that has left or failed."""
        self._observed.drop_node(NodeId(node))
        self.on_rates(NodeId(node), {})
        self.on_traffic(NodeId(node), TrafficReport())
        self.changed()

    def _learn_node(self, fact: FactLearned) -> None:
        if fact.value is None:
            self._observed.drop_node(NodeId(fact.writer))
            return
        facts = _node_decoder.decode(fact.value)
        if facts.id == fact.writer:
            self._observed.put_node(facts)
        else:
            self.unreadable += 1

    def _learn_blocked(self, fact: FactLearned) -> None:
        if fact.value is None:
            self.blocked.pop(NodeId(fact.writer), None)
        else:
            groups = _blocked_decoder.decode(fact.value).items()
            self.blocked[NodeId(fact.writer)] = {one: reason for reason, services in groups for one in services}
        self._observed.bump()

    def _learn_status(self, fact: FactLearned) -> None:
        allocation = AllocationId(fact.key.removeprefix(STATUS_PREFIX))
        if fact.value is None:
            known = self._observed.statuses.get(allocation)
            if known is not None and known.node == fact.writer:
                self._observed.drop_status(allocation)
            return
        status = _status_decoder.decode(fact.value)
        if status.allocation == allocation and status.node == fact.writer:
            self._observed.put_status(status)
        else:
            self.unreadable += 1


def encode_blocked(blocked: Mapping[ServiceId, str]) -> bytes:
    """Encode as many reasons as fit in a fact. Services often share one, so they are grouped by it."""
    groups: dict[str, list[ServiceId]] = {}
    size = 0
    for service, reason in sorted(blocked.items()):
        size += len(msgspec.msgpack.encode(service if reason in groups else {reason: [service]}))
        if size > BLOCKED_BYTES_MAX:
            break
        groups.setdefault(reason, []).append(service)
    return msgspec.msgpack.encode(groups)


def status_key(allocation: AllocationId) -> str:
    """Return the fact key of an allocation's status."""
    return f"{STATUS_PREFIX}{allocation}"


def unblocks_rollout(status: AllocationStatus) -> bool:
    """Return whether the next step of a rollout may be waiting for `status`."""
    return status.is_ready or status.phase in TERMINAL_PHASES or status.postgres is not None


def fact_of(key: str, value: bytes, *, is_urgent: bool = False) -> FactWritten:
    """Build the event that publishes a fact. All facts except `node` expire soon after their node disappears."""
    return FactWritten(
        key=key, value=value, ttl_s=None if key == NODE_KEY else PeerFacts.STATUS_TTL_S, is_urgent=is_urgent
    )
