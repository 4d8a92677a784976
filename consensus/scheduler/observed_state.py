"""The scheduler's input besides the desired state."""

from collections.abc import Mapping

import msgspec

from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.nodes.facts import NodeFacts
from orca.model.replicas.allocation import AllocationStatus
from orca.model.spec.service import RuntimeKind
from orca.model.units import WallMs


class ObservedState(msgspec.Struct, frozen=True, kw_only=True):
    """The live nodes and the latest known status of each allocation.

    `departed` holds the time since which each formerly live node has been unreachable, and `host_responses`
    when its host last responded since then. `status_versions` holds a number per service that changes whenever its
    statuses do; only a `TrackedTable` saves work. `runtime_outages` holds the time since which a live node's
    runtime has been unavailable, and `stable_since` when a live node last returned, restarted or recovered.
    `last_facts` are those that the `departed` nodes last reported. `hosts_up` are the unreachable nodes whose host has
    responded to its last probe.
    `clock_jump_ms` is a jump of the planner's time that is still in doubt.
    """

    nodes: dict[NodeId, NodeFacts] = {}
    statuses: dict[AllocationId, AllocationStatus] = {}
    departed: dict[NodeId, WallMs] = {}
    host_responses: dict[NodeId, WallMs] = {}
    hosts_up: set[NodeId] = set()
    status_versions: Mapping[ServiceId, int] | None = None
    runtime_outages: dict[tuple[NodeId, RuntimeKind], WallMs] = {}
    stable_since: dict[NodeId, WallMs] = {}
    last_facts: dict[NodeId, NodeFacts] = {}
    clock_jump_ms: int = 0
