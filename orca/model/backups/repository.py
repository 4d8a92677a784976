"""API bodies of the backup repository."""

from typing import Annotated

import msgspec

from orca.model.units import WallMs

_Count = Annotated[int, msgspec.Meta(ge=0, le=10_000)]
_Patterns = Annotated[tuple[Annotated[str, msgspec.Meta(max_length=200)], ...], msgspec.Meta(max_length=100)]


class RepositoryAccess(msgspec.Struct, frozen=True, kw_only=True):
    """All that opens a repository. `password` is derived from the recovery key, whose public part is `recipient`.

    `options` are restic's, each as `KEY=VALUE`. Null keeps those that the cluster has for the same `url`.
    """

    url: str
    password: str
    recipient: str
    credentials: dict[str, str] = {}
    options: tuple[str, ...] | None = None

    def __repr__(self) -> str:
        return f"RepositoryAccess({self.url})"


class RepositoryRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Sets the repository or changes its settings. Null keeps a value, and an interval of 0 means on request only."""

    access: RepositoryAccess | None = None
    every_hours: float | None = None
    verify_every_hours: float | None = None
    keep: Annotated[int, msgspec.Meta(ge=1, le=10_000)] | None = None
    keep_daily: _Count | None = None
    keep_weekly: _Count | None = None
    exclude: _Patterns | None = None
    no_start: _Patterns | None = None


class RepositoryKeyRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Replaces the recovery key of a cluster that has a repository."""

    recipient: str
    password: str


class VerifyRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Verifies one service, or all. `at` is a backup's ID or an ISO 8601 time; by default the latest backup."""

    service: str = ""
    at: str = ""


class VolumeRestoreRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Restores `<project>/<name>` from the repository, to the volume `into` if given."""

    volume: str
    at: str = ""
    into: str = ""
    copy: str = ""
    on: str | None = None
    overwrite: bool = False


class StoredPartView(msgspec.Struct, frozen=True, kw_only=True):
    """A volume or image in a backup. `made_at_ms` is before the backup if an earlier one had to be reused.

    Its reading began at `made_at_ms`, and it has nothing from after `until_ms`. `omissions` name the application's data
    that it does not hold.
    """

    kind: str
    name: str
    copy: str
    snapshot: str
    made_at_ms: WallMs
    size_bytes: int
    files: int
    method: str
    until_ms: WallMs | None = None
    pause_ms: int = 0
    omissions: tuple[str, ...] = ()


class StoredBackupView(msgspec.Struct, frozen=True, kw_only=True):
    """A backup in the repository. `added_bytes` is the new data of its volumes and images, before compression.

    It began at `made_at_ms`, and has nothing from after `until_ms`.
    """

    id: str
    cluster: str
    made_at_ms: WallMs
    is_complete: bool
    added_bytes: int
    parts: tuple[StoredPartView, ...]
    until_ms: WallMs | None = None


class RecoveryPeriodView(msgspec.Struct, frozen=True, kw_only=True):
    """A period to any instant of which the Postgres in one copy of a volume can be restored."""

    volume: str
    copy: str
    from_ms: WallMs
    until_ms: WallMs


class StoredBackupsReply(msgspec.Struct, frozen=True, kw_only=True):
    """The backups in the repository, newest first. `wal_problems` says why each volume's periods do not grow.

    The list is incomplete if there are `unread_snapshots`, which are restic's IDs.
    """

    backups: tuple[StoredBackupView, ...]
    periods: tuple[RecoveryPeriodView, ...] = ()
    wal_problems: dict[str, str] = {}
    unread_snapshots: tuple[str, ...] = ()


class VerificationView(msgspec.Struct, frozen=True, kw_only=True):
    """A trial restore. Without a `failure` the files were intact; `is_healthy` adds that the service ran on them."""

    subject: str
    at_ms: WallMs
    backup: str
    volumes: tuple[str, ...]
    node_name: str
    duration_ms: int
    is_healthy: bool
    failure: str
    note: str


class VerifyReply(msgspec.Struct, frozen=True, kw_only=True):
    """The results of one verification."""

    verifications: tuple[VerificationView, ...]


class RestoreView(msgspec.Struct, frozen=True, kw_only=True):
    """An unfinished restore of the cluster. `pending` maps volumes and images to the error of their last attempt."""

    nodes_missing: int
    is_retrying: bool
    pending: dict[str, str]


class RepositoryView(msgspec.Struct, frozen=True, kw_only=True):
    """The repository's settings and latest results. `left_out` says why each volume that no backup covers is not."""

    url: str
    node: str
    is_off_hosts: bool
    every_s: int
    verify_every_s: int
    keep: int
    keep_daily: int
    keep_weekly: int
    exclude: tuple[str, ...]
    no_start: tuple[str, ...]
    backup: str
    made_at_ms: WallMs | None
    failure: str
    prune_failure: str
    left_out: dict[str, str]
    older: dict[str, WallMs]
    """The volumes whose data in the latest backup is from an earlier one."""
    verifications: tuple[VerificationView, ...]
    restore: RestoreView | None
    omissions: dict[str, tuple[str, ...]] = {}
    """The application's data that the latest backup of each volume does not hold."""


class WorkView(msgspec.Struct, frozen=True, kw_only=True):
    """A running `backup` or `verification`. A backup is at `subject`, which is number `part` of its `parts`."""

    activity: str
    began_at_ms: WallMs
    subject: str = ""
    part: int = 0
    parts: int = 0
    read_bytes: int = 0


class WorkReply(msgspec.Struct, frozen=True, kw_only=True):
    """What the node that runs the backups is doing, if anything."""

    work: WorkView | None


class RepositoryReply(msgspec.Struct, frozen=True, kw_only=True):
    """The repository, if there is one, and the backup that the request made."""

    repository: RepositoryView | None
    made: StoredBackupView | None = None
