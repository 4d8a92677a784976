"""Restores of a whole project: where each volume's data comes from, and the API's bodies."""

import enum
from typing import Annotated, Final

import msgspec

from orca.model.failover.reports import SnapshotId
from orca.model.ids import NodeId, ProjectName, RequestId, ServiceId, SpecRevision
from orca.model.units import WallMs
from orca.model.wording import PlanText

UNDO_MS: Final = 7 * 86_400_000
"""How long the data that a restore has replaced is kept."""


class SourceKind(enum.Enum):
    """A snapshot in the project's pool, a backup in the repository, or a Postgres backup with its later WAL."""

    SNAPSHOT = "snapshot"
    BACKUP = "backup"
    WAL = "wal"


class VolumeSource(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """The data that the volume `origin` had at `at_ms`, for `volume`. The two differ only in a copy of a project.

    It is in `snapshot` of the failover `group`, or in the repository's `part` and its WAL up to the bundle `wal`.
    `node` selects one of several separate copies of `volume`. `omissions` name the application's data that it lacks.
    """

    volume: str
    origin: str
    kind: SourceKind
    at_ms: WallMs
    node: NodeId | None = None
    group: str = ""
    snapshot: SnapshotId | None = None
    part: str = ""
    wal: str = ""
    omissions: tuple[str, ...] = ()

    @property
    def key(self) -> str:
        """What identifies the data that it replaces."""
        return self.volume if self.node is None else f"{self.volume}@{self.node}"


class RestorePhase(enum.Enum):
    """A restore first keeps the present data, and then replaces it. If that fails, it puts the kept data back."""

    KEEPING = "keeping"
    REPLACING = "replacing"
    REVERTING = "reverting"
    DONE = "done"
    FAILED = "failed"

    @property
    def has_ended(self) -> bool:
        """Whether the services are free to run again."""
        return self in {RestorePhase.DONE, RestorePhase.FAILED}


RESTORE_STEPS: Final = {
    RestorePhase.KEEPING: "stopping the services and keeping the present data",
    RestorePhase.REPLACING: "replacing the data",
    RestorePhase.REVERTING: "putting the earlier data back",
    RestorePhase.DONE: "the data is restored",
    RestorePhase.FAILED: "the restore has ended without success",
}


class RestoreRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Returns a project to `at_ms`, to the moment before release `before_release`, or to before its last restore.

    Release 0 means the last deploy. The volumes in `skip` stay as they are, and so does the code with `keeps_release`.
    With `keeps_secrets`, the values that have replaced others since then stay. With `returns_secrets`, the
    earlier ones return, which is the default unless a value was set by hand.
    `source` is `snapshots` or `repository`; by default the one with the latest data. If `plan` is set, the restore is
    rejected unless it would do just what the plan with that digest showed.

    `backup` is the ID of a backup to return to, instead of a time. With `volume`, the other volumes and the code stay.
    """

    at_ms: WallMs | None = None
    before_release: Annotated[int, msgspec.Meta(ge=0, le=2**53)] | None = None
    is_undo: bool = False
    skip: Annotated[tuple[str, ...], msgspec.Meta(max_length=1000)] = ()
    keeps_release: bool = False
    keeps_secrets: bool = False
    returns_secrets: bool = False
    source: Annotated[str, msgspec.Meta(pattern="^(|snapshots|repository)$")] = ""
    backup: Annotated[str, msgspec.Meta(max_length=64)] = ""
    volume: Annotated[str, msgspec.Meta(max_length=300)] = ""
    plan: str = ""
    request_id: RequestId | None = None


class CancelRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Ends a restore. If it `gives_up`, one that is putting the earlier data back stops that, and starts no service."""

    gives_up: bool = False
    request_id: RequestId | None = None


class ServiceReturn(msgspec.Struct, frozen=True, kw_only=True):
    """A service that returns to `revision`, which was deployed at `at_ms`. None means that it is stopped.

    It `is_removed` instead if a returning service needs its files. `secrets` return to their earlier values.
    """

    service: ServiceId
    revision: SpecRevision | None
    at_ms: WallMs | None = None
    is_removed: bool = False
    secrets: tuple[str, ...] = ()


class RestorePlan(msgspec.Struct, frozen=True, kw_only=True):
    """What a restore would do. `release` ran at that time, and is 0 if unknown.

    `labels` has the display name of each source's key. `skipped` are the volumes that stay as they are. `volume` is
    set if the restore is limited to that one.
    """

    project: ProjectName
    at_ms: WallMs
    sources: tuple[VolumeSource, ...]
    labels: dict[str, str] = {}
    skipped: tuple[str, ...] = ()
    release: int = 0
    present_release: int = 0
    services: tuple[ServiceReturn, ...] = ()
    warnings: tuple[str, ...] = ()
    digest: str = ""
    volume: str = ""
    text: PlanText | None = None


class RestoreStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A project's latest restore. `services` are those that it starts if it succeeds.

    If it `is_stuck`, it has failed and cannot put the earlier data back either. It goes on trying.
    It may be the undoing of another, or an update. Unless it `can_undo`, an undo would take back an earlier one.
    """

    id: str
    phase: RestorePhase
    began_at_ms: WallMs
    actor: str
    sources: tuple[VolumeSource, ...]
    services: tuple[ServiceId, ...] = ()
    failure: str = ""
    is_stuck: bool = False
    is_undo: bool = False
    is_update: bool = False
    can_undo: bool = False
    text: str = ""


def split_failure(failure: str) -> tuple[str, str]:
    """Return the two parts of a restore's `failure`: its cause, and the lines on what it left changed, if any."""
    cause, _, aftermath = failure.partition("\n")
    return cause, aftermath


class RestorePoint(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot in the pool. It is the last before each of `before_releases`, a restore, or a deletion.

    `note` says that in words. With the ID of a `backup`, it is that backup instead.
    """

    at_ms: WallMs
    before_releases: tuple[int, ...] = ()
    is_before_restore: bool = False
    is_before_deletion: bool = False
    is_before_update: bool = False
    is_left_by_update: bool = False
    note: str = ""
    backup: str = ""


class RiskyRollback(msgspec.Struct, frozen=True, kw_only=True):
    """A rollback that brings back code that a restore has undone.

    Without `service` it is that of the project, and without `revision` it goes to the default one.
    """

    warning: str
    service: ServiceId | None = None
    revision: SpecRevision | None = None


class RestoreReply(msgspec.Struct, frozen=True, kw_only=True):
    """A project's latest `restore`. The last one that succeeded can be undone until `undo_until_ms`.

    `snapshots` and `backups` are listed only on request, newest first. If it `has_undone_release`, a deploy could bring
    back the code that the restore has left, and so would the `risky_rollbacks`.
    """

    project: ProjectName
    restore: RestoreStatus | None = None
    undo_until_ms: WallMs | None = None
    snapshots: tuple[RestorePoint, ...] = ()
    backups: tuple[RestorePoint, ...] = ()
    has_undone_release: bool = False
    risky_rollbacks: tuple[RiskyRollback, ...] = ()
