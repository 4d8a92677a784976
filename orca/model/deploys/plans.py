"""API bodies for deploy plans."""

import msgspec

from orca.model.deploys.harm import Harm
from orca.model.deploys.requests import ChangeAction, FieldChange
from orca.model.failover.protection import Protection
from orca.model.ids import NodeId, ProjectName, ServiceId
from orca.model.observation import Observation
from orca.model.spec.service import Protocol


class PlacementPreview(msgspec.Struct, frozen=True, kw_only=True):
    """The node that replicas would be placed on, or the reason why they cannot be placed."""

    node: NodeId | None
    copies: int
    reason: str = ""
    node_name: str = ""


class MountPlan(msgspec.Struct, frozen=True, kw_only=True):
    """Planned handling of one mount.

    `kind` is `volume`, `image-volume`, `bind` or `tmpfs`. `handling` is `shipped` (with the revision), `pinned` (to
    `nodes`, by name), `lost`, `shared`, or `unpinned`. `volume` is the name that `orca backup volume` takes.
    """

    target: str
    kind: str
    source: str
    handling: str
    nodes: tuple[str, ...] = ()
    volume: str = ""


class PublicPort(msgspec.Struct, frozen=True, kw_only=True):
    """A container's `port` that Docker publishes at `host_ip`:`host_port`, whatever the host's firewall says."""

    host_ip: str
    host_port: int
    port: int
    protocol: Protocol


class ServicePlan(msgspec.Struct, frozen=True, kw_only=True):
    """Planned changes to one service. `replaces_copies` means that its replicas would be replaced.

    `job_before` would run before the first new replica, and `job_after` after the rollout. `image_digest` identifies
    the image that would run; it is empty if the image is yet to be built or was not found. `unrouted_port` is a
    container's port that is published and may serve HTTP, if the service has no route.
    """

    service: ServiceId
    action: ChangeAction
    fields: tuple[FieldChange, ...] = ()
    replaces_copies: bool = False
    placements: tuple[PlacementPreview, ...] = ()
    job_before: ServiceId | None = None
    job_after: ServiceId | None = None
    image_digest: str = ""
    mounts: tuple[MountPlan, ...] = ()
    stops_first: bool = False
    public_ports: tuple[PublicPort, ...] = ()
    unrouted_port: int | None = None


class PoolRoom(msgspec.Struct, frozen=True, kw_only=True):
    """A node that would have a copy of a project's volumes, and about how much more its pool could take.

    An app could reserve `free_bytes` of that at once. It is 0 if the node does not say.
    """

    node_name: str
    is_owner: bool
    room_bytes: int
    free_bytes: int = 0


class FailoverPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The volumes `entering` or `leaving` a project's pool, for which the services in `stops` stop once.

    `concerns` say what could not fail over afterwards. The node leaves `needed_bytes` empty: it is the size of these
    volumes in `GET /v1/volumes?sizes=true`, less those that are `unmeasured`, and `orca plan` fills it in.
    `was_on` and `is_on` are about failover. A project that `is_history_only` uses the pool without it.
    `protection` is what it would have once its standbys have their copies.
    """

    project: ProjectName
    was_on: bool
    is_on: bool
    entering: tuple[str, ...] = ()
    leaving: tuple[str, ...] = ()
    stops: tuple[ServiceId, ...] = ()
    members: tuple[PoolRoom, ...] = ()
    concerns: tuple[str, ...] = ()
    needed_bytes: int | None = None
    unmeasured: tuple[str, ...] = ()
    is_history_only: bool = False
    protection: Protection | None = None


class PlanReply(msgspec.Struct, frozen=True, kw_only=True):
    """The predicted result of deploying the same body now. `refusal` is the reason why it would be rejected.

    `undone_releases` are those of the `warnings` that are about code that a restore has undone. `harms` need the
    user's consent. To give it for this plan only, deploy with its `digest`.
    """

    observation: Observation
    services: tuple[ServicePlan, ...]
    refusal: str = ""
    warnings: tuple[str, ...] = ()
    failover: tuple[FailoverPlan, ...] = ()
    undone_releases: tuple[str, ...] = ()
    harms: tuple[Harm, ...] = ()
    digest: str = ""
