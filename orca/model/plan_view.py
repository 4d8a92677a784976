"""What a deploy would do, as the API shows it."""

import msgspec

from orca.model.ids import NodeId, ServiceId
from orca.model.view import ChangeAction, FieldChange, Observation


class PlacementPreview(msgspec.Struct, frozen=True, kw_only=True):
    """Where copies would go, or why none can."""

    node: NodeId | None
    copies: int
    reason: str = ""
    node_name: str = ""


class MountPlan(msgspec.Struct, frozen=True, kw_only=True):
    """How one mount is provided.

    `kind` is `volume`, `image-volume`, `bind` or `tmpfs`. `handling` is `shipped` (with the revision), `pinned` (to
    `nodes`, by name), `lost`, `shared`, or `unpinned`. `volume` is the name that `orca backup volume` takes.
    """

    target: str
    kind: str
    source: str
    handling: str
    nodes: tuple[str, ...] = ()
    volume: str = ""


class ServicePlan(msgspec.Struct, frozen=True, kw_only=True):
    """What a deploy would do to one service; `replaces_copies` says that new copies are needed.

    `job_before` and `job_after`: the jobs that would run before the first new copy, and once all is done.
    `image_digest` identifies the image that would run; it is empty if the image is yet to be built or was not found.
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


class PlanReply(msgspec.Struct, frozen=True, kw_only=True):
    """What a deploy of the same body would do now. Nothing was changed. `refusal`: why it would be refused."""

    observation: Observation
    services: tuple[ServicePlan, ...]
    refusal: str = ""
    warnings: tuple[str, ...] = ()
