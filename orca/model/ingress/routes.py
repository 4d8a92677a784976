"""API bodies for routes and maintenance mode."""

import msgspec

from orca.model.ids import AllocationId, NodeId, RequestId, ServiceId, SpecRevision
from orca.model.observation import Observation


class _View(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Response body. Unknown fields are ignored, so that newer nodes can add some."""


class RouteCopyView(_View, frozen=True):
    """A replica behind a route. `reason` explains why it gets no requests; it is empty otherwise.

    `percent` is its share of requests when traffic is split between revisions, else null.
    """

    allocation: AllocationId
    slot: int
    revision: SpecRevision
    node: NodeId
    node_name: str = ""
    percent: float | None = None
    reason: str = ""


class RouteView(_View, frozen=True):
    """Routes requests for `domain` (null for any) under `path` that meet `conditions` to `service`.

    `state` describes what happens when no replica gets them. `rules` describes the rules applied to them.
    """

    domain: str | None
    path: str
    service: ServiceId
    conditions: tuple[str, ...] = ()
    state: str = ""
    rules: tuple[str, ...] = ()
    copies: tuple[RouteCopyView, ...] = ()


class RoutesReply(_View, frozen=True):
    """The responding node's routes, in matching order."""

    observation: Observation
    routes: tuple[RouteView, ...]


class MaintenanceRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Serves a maintenance page with `message` until maintenance is ended."""

    message: str = ""
    request_id: RequestId | None = None
