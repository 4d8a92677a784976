"""Records of the backup repository (schema 3). The repository itself is the list of its backups."""

import msgspec

from orca.model.ids import NodeId, ServiceId
from orca.model.units import WallMs


class _Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Like `records.Record`, whose module imports this one."""


class RepositorySettings(_Record, frozen=True, kw_only=True):
    """An interval of 0 means on request only. `exclude` has patterns of volumes, `no_start` of services."""

    url: str
    is_off_hosts: bool = False
    every_ms: int = 86_400_000
    verify_every_ms: int = 7 * 86_400_000
    keep: int = 14
    keep_daily: int = 7
    keep_weekly: int = 4
    exclude: tuple[str, ...] = ()
    no_start: tuple[str, ...] = ()


class ItemStatus(_Record, frozen=True, kw_only=True):
    """The latest backup of the item named `copy` of a volume, and the error of a later attempt."""

    volume: str
    copy: str
    at_ms: WallMs | None = None
    method: str = ""
    failure: str = ""
    omissions: tuple[str, ...] = ()
    """The application's data that the backup lacks."""


class Verification(_Record, frozen=True, kw_only=True):
    """A trial restore. Without a `failure` the files were intact; `is_healthy` adds that the service ran on them."""

    subject: str
    at_ms: WallMs
    backup: str
    volumes: tuple[str, ...] = ()
    node_name: str = ""
    duration_ms: int = 0
    is_healthy: bool = False
    failure: str = ""
    note: str = ""


class RepositoryStatus(_Record, frozen=True, kw_only=True):
    """`backup` is the latest backup, which began at `made_at_ms` and needs the recovery key of `recipient`.

    `failures` counts the attempts since the last complete backup. `verified_backup` last passed a whole verification.
    """

    backup: str = ""
    made_at_ms: WallMs | None = None
    recipient: str = ""
    complete_at_ms: WallMs | None = None
    tried_at_ms: WallMs | None = None
    failures: int = 0
    failure: str = ""
    needs_runner: bool = False
    """The last attempt stored nothing, so another member should try."""
    prune_failure: str = ""
    copies: tuple[ItemStatus, ...] = ()
    verified_at_ms: WallMs | None = None
    verified_backup: str = ""
    verifications: tuple[Verification, ...] = ()


class RestoreItem(_Record, frozen=True, kw_only=True):
    """A volume that was on the node `source`, or an image if that is None.

    `target` is set once the volume is known to be empty there, so a repeated attempt may overwrite it. `holds` has the
    services that would start without the item, because no lost volume blocks them. With `wal`, a Postgres is
    recovered to `at_ms` in that bundle instead (schema 4).
    """

    name: str
    snapshot: str
    storage: str = ""
    source: NodeId | None = None
    target: NodeId | None = None
    holds: tuple[ServiceId, ...] = ()
    failure: str = ""
    wal: str = ""
    at_ms: WallMs = WallMs(0)


class RestoreProgress(_Record, frozen=True, kw_only=True):
    """What a restored cluster still lacks. While `holds_all`, until each item has had one attempt, nothing is placed.

    The restore begins once there are `nodes` nodes. `successors` maps the old nodes to those that take their data.
    """

    pending: tuple[RestoreItem, ...] = ()
    nodes: int = 1
    holds_all: bool = True
    successors: dict[NodeId, NodeId] = {}


class RepositoryRecord(_Record, frozen=True, kw_only=True):
    """Only `runner` writes to the repository.

    `since_ms` is when the repository was set or the cluster was restored. It tells this cluster's backups from those of
    the cluster that it was restored from, which has the same ID and may still be running.
    """

    settings: RepositorySettings
    since_ms: WallMs
    runner: NodeId
    status: RepositoryStatus = RepositoryStatus()
    restore: RestoreProgress | None = None
    earlier_since_ms: tuple[WallMs, ...] = ()
    """The `since_ms` of each cluster that this one descends from by restores, oldest first (schema 4)."""
