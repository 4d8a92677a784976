"""API bodies for placement explanations, labels, cordons and drains."""

import msgspec

from orca.model.ids import AllocationId, NodeId, RequestId, ServiceId
from orca.model.nodes.facts import NodeAvailability
from orca.model.observation import Observation
from orca.model.units import WallMs


class _View(msgspec.Struct, frozen=True, kw_only=True):
    """Response body. Unknown fields are ignored, so that newer nodes can add some."""


class NodeVerdict(_View, frozen=True):
    """Whether a node can take another replica. `refusal` says why not; `copies` counts its current replicas."""

    node: NodeId
    name: str
    copies: int
    refusal: str = ""
    is_alive: bool = True


class CopyReason(_View, frozen=True):
    """A replica, its node, and why it is staying, waiting or moving."""

    allocation: AllocationId
    slot: int
    node: NodeId
    node_name: str
    reason: str


class WhyReply(_View, frozen=True):
    """Placement explanation for a service. `waits_for` says why some replicas are not placed.

    `scaling` explains an autoscaled service's replica count.
    """

    observation: Observation
    service: ServiceId
    wanted: int
    nodes: tuple[NodeVerdict, ...]
    copies: tuple[CopyReason, ...]
    waits_for: str = ""
    scaling: tuple[str, ...] = ()


class CopyLeft(_View, frozen=True):
    """A replica that is still on a node, and what it is waiting for."""

    allocation: AllocationId
    service: ServiceId
    slot: int
    reason: str


class VolumeLeft(_View, frozen=True, kw_only=True):
    """Volumes that a drain has yet to move, and their progress. One that `is_stuck` needs an operator."""

    volume: str
    reason: str
    is_stuck: bool = False


class NodeCareReply(_View, frozen=True):
    """A node's labels, availability and remaining replicas, with the details of any cordon or drain."""

    observation: Observation
    node: NodeId
    name: str
    availability: NodeAvailability
    labels: dict[str, str]
    left: tuple[CopyLeft, ...]
    since_ms: WallMs | None = None
    by: str = ""
    reason: str = ""
    deadline_at_ms: WallMs | None = None
    volumes: tuple[str, ...] = ()
    """One line for each volume that would be lost with the node."""
    volumes_left: tuple[VolumeLeft, ...] = ()
    """Set during a drain with volumes, and during any drain for the projects that have yet to switch over."""


class _Request(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A change to one node. `request_id` makes retries safe."""

    request_id: RequestId | None = None


class LabelRequest(_Request, frozen=True):
    """Labels to set and to remove."""

    labels: dict[str, str] = {}
    remove: tuple[str, ...] = ()


class CordonRequest(_Request, frozen=True):
    """Marks the node as unschedulable."""

    reason: str = ""


class DrainRequest(_Request, frozen=True):
    """Moves all replicas off the node, and optionally its volumes. Replicas left after `deadline_s` are stopped.

    `plan` is the digest of the plan that was confirmed, if any.
    """

    reason: str = ""
    deadline_s: float | None = None
    with_volumes: bool | msgspec.UnsetType = msgspec.UNSET
    plan: str | msgspec.UnsetType = msgspec.UNSET


class UndrainRequest(_Request, frozen=True):
    """Marks the node as schedulable."""
