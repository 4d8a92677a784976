"""API bodies for projects, and for the plans of the actions on them."""

from typing import Annotated

import msgspec

from orca.model.deploys.plans import PlanReply
from orca.model.failover.views import FailoverView
from orca.model.ids import NodeId, ProjectName, RequestId, ServiceId
from orca.model.observation import Observation
from orca.model.previews import LIFETIME_S_MAX, Allowance, CopyView
from orca.model.units import WallMs
from orca.model.wording import Condition, PlanText, Remark, ServiceCounts


class _View(msgspec.Struct, frozen=True, kw_only=True):
    """Response body. Unknown fields are ignored, so that newer nodes can add some."""


class ProjectView(_View, frozen=True, kw_only=True):
    """A project. `protection` is null without failover or history. `preview` is set if it is a preview of another."""

    name: ProjectName
    condition: Condition
    counts: ServiceCounts
    services: tuple[ServiceId, ...]
    updated_at_ms: WallMs | None
    protection: Condition | None
    preview: CopyView | None
    preview_text: str


class ProjectsReply(_View, frozen=True, kw_only=True):
    """Projects by name, including removed ones whose history is still kept."""

    observation: Observation
    projects: tuple[ProjectView, ...]


class DeployView(_View, frozen=True, kw_only=True):
    """A deploy, or a rollback or restore of the code. A restore takes its `number` as `before_release`."""

    number: int
    at_ms: WallMs
    author: str
    note: str
    is_rollback: bool
    changes: tuple[Remark, ...]


class DataHolderView(_View, frozen=True, kw_only=True):
    """The owner or a standby of a project's volumes. The word of its `role` says which."""

    node: NodeId
    node_name: str
    role: Condition
    problem: str = ""
    is_synchronous: bool = False
    daily_write_bytes: int = 0


class RunView(_View, frozen=True, kw_only=True):
    """A run of a scheduled service. It is itself a `service`, with a log."""

    service: ServiceId
    condition: Condition
    author: str
    started_at_ms: WallMs
    ended_at_ms: WallMs | None
    exit_code: int | None


class ScheduleView(_View, frozen=True, kw_only=True):
    """A service's `triggers` in words, and its kept runs, newest first. `note` says why `next_at_ms` is null."""

    service: ServiceId
    triggers: str
    next_at_ms: WallMs | None
    note: str
    runs: tuple[RunView, ...]


class ProjectReply(_View, frozen=True, kw_only=True):
    """A project in detail. `deploys` are those whose revisions are still kept, newest first.

    `preview_name` is a name that the caller could give a new preview. `preview_obstacle` says why it cannot start one.
    """

    observation: Observation
    project: ProjectView
    failover: FailoverView | None
    holders: tuple[DataHolderView, ...]
    last_takeover: str
    deploys: tuple[DeployView, ...]
    schedules: tuple[ScheduleView, ...]
    previews: tuple[ProjectView, ...]
    preview_name: str = ""
    preview_obstacle: str = ""


class ActionPlan(_View, frozen=True, kw_only=True):
    """What an action would do. Send `digest` as the action's `plan` to get exactly that, or a conflict.

    `deploy` has the details of a new preview.
    """

    text: PlanText
    digest: str
    deploy: PlanReply | None = None


class ProjectRollbackRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Undoes the last deploy of a project. `plan` is the digest of the plan that was confirmed, if any."""

    plan: str = ""
    request_id: RequestId | None = None


class PreviewRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Starts the preview `name` with a project's present code, and the data that it had at `at_ms` or has now.

    With `copies_secrets`, it gets those of the project's secrets that it needs and does not have yet.
    `plan` is the digest of the plan that was confirmed, if any.
    """

    name: Annotated[ProjectName, msgspec.Meta(min_length=1, max_length=128)]
    at_ms: Annotated[WallMs, msgspec.Meta(ge=0, le=2**47)] | None = None
    expires_s: Annotated[float, msgspec.Meta(ge=1, le=LIFETIME_S_MAX)] | None = None
    allows: Annotated[tuple[Allowance, ...], msgspec.Meta(max_length=16)] = ()
    copies_secrets: bool = False
    plan: str = ""
    request_id: RequestId | None = None
