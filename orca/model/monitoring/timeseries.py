"""API bodies for time series."""

import msgspec

from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.observation import NodeSilence, Observation


class SeriesPoint(msgspec.Struct, frozen=True, array_like=True):
    """Mean and peak of the samples in the step that starts at `at_s` (Unix seconds)."""

    at_s: int
    mean: float
    peak: float


class SeriesView(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One metric (`figure`) from one node, for a replica, for a service's traffic through that node, or for the node.

    `points` are in time order. Steps without samples are omitted.
    """

    figure: str
    node: NodeId
    node_name: str = ""
    service: ServiceId | None = None
    allocation: AllocationId | None = None
    slot: int | None = None
    points: tuple[SeriesPoint, ...] = ()


class SeriesReply(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Time series by subject, all with a step of `step_s` seconds."""

    observation: Observation
    step_s: int
    series: tuple[SeriesView, ...] = ()
    silent: tuple[NodeSilence, ...] = ()
