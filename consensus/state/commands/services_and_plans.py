"""Service commands, and the scheduler's plans."""

from typing import ClassVar

import msgspec

from consensus.postgres.group import PostgresGroup
from consensus.state.commands.base import FIRST_SCHEMA, Change, CommandPart, SystemCommand
from consensus.state.commands.credentials import EncryptedEntry
from consensus.state.commands.previews import PreviewEntry
from consensus.state.records.failover import FailoverGroup
from consensus.state.records.services import JobResult
from orca.model.ids import AllocationId, NodeId, ProjectName, SecretId, ServiceId, SpecRevision, StateRevision
from orca.model.replicas.allocation import Allocation
from orca.model.services.views import RolloutState
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs


class SpecEntry(CommandPart, frozen=True, kw_only=True):
    """A spec and the hash of its template, computed by the proposer.

    The hash is part of the command because releases may hash differently, while all nodes must store the same value.
    """

    spec: ServiceSpec
    template: str


class PutServices(Change, frozen=True, kw_only=True, tag="put_services"):
    """Create or update services atomically.

    Other services in `prune_projects` are removed, except those in `keep`.
    `lock` is the ID of the deploy lock that the caller holds.
    The secrets that come with the deploy are new values in `secrets`, or already stored as `secret_versions`.
    `is_edit` means that the specs are the deployed ones with a small change, so the actor approves nothing in them.
    `node` received the deploy.
    `ticket` is the index of the deploy's `BeginDeploy`, or 0 if it starts with this command.
    `build_contexts` has the digests of the directories from which each built image comes.
    `copy` creates or changes a preview.
    """

    entries: tuple[SpecEntry, ...]
    prune_projects: tuple[ProjectName, ...] = ()
    note: str = ""
    lock: str = ""
    secrets: tuple[EncryptedEntry, ...] = ()
    secret_versions: dict[SecretId, StateRevision] = msgspec.field(default_factory=dict)
    is_edit: bool = False
    node: NodeId | None = None
    ticket: int = 0
    keep: tuple[ServiceId, ...] = ()
    build_contexts: dict[ServiceId, tuple[str, ...]] = msgspec.field(default_factory=dict)
    copy: PreviewEntry | None = None


class ScaleService(Change, frozen=True, kw_only=True, tag="scale_service"):
    """Set the replica count."""

    service: ServiceId
    replicas: int


class StopService(Change, frozen=True, kw_only=True, tag="stop_service"):
    """Stop all replicas, but keep the service."""

    since: ClassVar[int] = FIRST_SCHEMA

    service: ServiceId


class StartService(Change, frozen=True, kw_only=True, tag="start_service"):
    """Undo `StopService`; a no-op if the service is not stopped."""

    service: ServiceId


class RestartService(Change, frozen=True, kw_only=True, tag="restart_service"):
    """Restart every replica in a rollout. `template` is a new one for the same spec; see `container_key`."""

    service: ServiceId
    template: str


class RollbackService(Change, frozen=True, kw_only=True, tag="rollback_service"):
    """Redeploy the spec of revision `to`."""

    service: ServiceId
    to: SpecRevision


class RollbackProject(Change, frozen=True, kw_only=True, tag="rollback_project"):
    """Undo the last release of `project`, which must still have the number `release`."""

    project: ProjectName
    release: int


class PromoteService(Change, frozen=True, kw_only=True, tag="promote_service"):
    """Promote the staged revision so that it replaces the previous one."""

    service: ServiceId


class PauseService(Change, frozen=True, kw_only=True, tag="pause_service"):
    """Pause the rollout until it is resumed, promoted or superseded."""

    service: ServiceId


class ResumeService(Change, frozen=True, kw_only=True, tag="resume_service"):
    """Undo `PauseService`; a no-op if the rollout is not paused."""

    service: ServiceId


class BeginMaintenance(Change, frozen=True, kw_only=True, tag="begin_maintenance"):
    """Serve a maintenance page with `message` while the replicas keep running.

    Repeating the command updates the message.
    """

    service: ServiceId
    message: str = ""


class EndMaintenance(Change, frozen=True, kw_only=True, tag="end_maintenance"):
    """Undo `BeginMaintenance`; a no-op if the service is not in maintenance."""

    service: ServiceId


class RemoveService(Change, frozen=True, kw_only=True, tag="remove_service"):
    """Remove the service and stop its replicas."""

    service: ServiceId


class RemoveServices(Change, frozen=True, kw_only=True, tag="remove_services"):
    """Remove `services`, and every service and run of `project`, atomically.

    Like a deploy that prunes, the removal of a project needs the ID of its deploy `lock`. With `plain_volumes`, its
    volumes then leave the pool, and its replicated databases keep only their primaries' data. With
    `deletes_preview`, the project is a preview, which expires at once.
    """

    services: tuple[ServiceId, ...] = ()
    project: ProjectName | None = None
    lock: str = ""
    plain_volumes: bool = False
    deletes_preview: bool = False


class RolloutUpdate(CommandPart, frozen=True, kw_only=True):
    """The rollout status of `revision` as seen by the leader. `promotes` triggers an automatic promotion."""

    service: ServiceId
    revision: SpecRevision
    state: RolloutState
    healthy: int
    deadline_at_ms: WallMs
    message: str = ""
    promotes: bool = False


class Eviction(CommandPart, frozen=True, kw_only=True):
    """An allocation that is preempted by the higher-priority `service`."""

    allocation: AllocationId
    service: ServiceId


class Move(CommandPart, frozen=True, kw_only=True):
    """An allocation to be replaced by one on `node`."""

    allocation: AllocationId
    node: NodeId


class CommitPlan(SystemCommand, frozen=True, kw_only=True, tag="commit_plan"):
    """A scheduler plan, computed from the state at revision `base`.

    It is rejected if any scheduler input has changed since. `is_balanced` means that no move is worthwhile.
    `results` and `hostnames` replace those of their service. `upcoming` replicas are announced, but not placed yet.
    `postgres` has the changed groups of replicated databases, and `failover` those of projects; None ends one.
    """

    base: StateRevision
    placements: tuple[Allocation, ...] = ()
    stops: tuple[AllocationId, ...] = ()
    forgets: tuple[AllocationId, ...] = ()
    rollouts: tuple[RolloutUpdate, ...] = ()
    evictions: tuple[Eviction, ...] = ()
    moves: tuple[Move, ...] = ()
    is_balanced: bool = False
    results: dict[ServiceId, tuple[JobResult, ...]] = msgspec.field(default_factory=dict)
    upcoming: tuple[Allocation, ...] = ()
    postgres: dict[ServiceId, PostgresGroup | None] = msgspec.field(default_factory=dict)
    failover: dict[ProjectName, FailoverGroup | None] = msgspec.field(default_factory=dict)
    hostnames: dict[ServiceId, tuple[str, ...]] = msgspec.field(default_factory=dict)


ServiceCommand = (
    PutServices
    | ScaleService
    | StopService
    | StartService
    | RestartService
    | RollbackService
    | RollbackProject
    | PromoteService
    | PauseService
    | ResumeService
    | BeginMaintenance
    | EndMaintenance
    | RemoveService
    | RemoveServices
)
