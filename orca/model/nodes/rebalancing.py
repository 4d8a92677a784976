"""Rebalancing mode and its API bodies."""

import enum

import msgspec

from orca.model.ids import AllocationId, NodeId, RequestId, ServiceId
from orca.model.observation import Observation


class Rebalancing(enum.Enum):
    """Mode that controls when replicas are moved to even out load."""

    NEVER = "never"
    ONCE = "once"
    """Rebalance until no move helps, then stop."""
    ALWAYS = "always"
    """Also rebalance whenever a node joins or returns."""


class MoveView(msgspec.Struct, frozen=True, kw_only=True):
    """A proposed move of one replica."""

    allocation: AllocationId
    service: ServiceId
    slot: int
    node: NodeId
    node_name: str
    to: NodeId
    to_name: str


class RebalanceReply(msgspec.Struct, frozen=True, kw_only=True):
    """The current mode and the moves that would improve the spread. A long list is truncated."""

    observation: Observation
    rebalancing: Rebalancing
    moves: tuple[MoveView, ...] = ()


class RebalanceRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Sets the rebalancing mode. Null changes nothing and only returns the moves."""

    rebalancing: Rebalancing | None = None
    request_id: RequestId | None = None
