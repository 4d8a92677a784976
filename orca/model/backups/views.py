"""Backup metadata, settings and API bodies."""

from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from orca.model.backups.repository import RepositoryView
from orca.model.ids import BlobDigest, ClusterId, LogIndex, RequestId, SecretId, ServiceId, SpecRevision
from orca.model.observation import Observation
from orca.model.units import Bytes, WallMs

SINGLE_FILE_NAME: Final = "orca-mounted-file"
"""A file that is mounted by itself is a volume's only entry. By this name, a restore knows not to make a directory."""
BACKUP_FORMAT: Final = 1
"""File format version. A newer version is rejected before anything else is read."""


class BackupService(msgspec.Struct, frozen=True, kw_only=True):
    """A service in a backup. The data in its `volumes` is not included."""

    id: ServiceId
    revision: SpecRevision
    source: str
    replicas: int
    volumes: tuple[str, ...] = ()


class BackupNode(msgspec.Struct, frozen=True, kw_only=True):
    """A node at the time of the backup. Nodes are not restored; this record helps to label their replacements."""

    name: str
    labels: dict[str, str] = {}


class BackupContents(msgspec.Struct, frozen=True, kw_only=True):
    """Contents and origin of a cluster backup.

    `index` is the last included log entry. `is_confirmed` means that a quorum confirmed it as the latest. `epoch` is
    the Raft group's epoch. `missing` lists modules and files that no reachable node had.
    `identifies_local_users` is the cluster's default for loopback access to the API.
    """

    format: int
    release: str
    schema: int
    cluster: ClusterId
    cluster_name: str
    node: str
    made_at_ms: WallMs
    index: LogIndex
    epoch: int = 0
    is_confirmed: bool = True
    services: tuple[BackupService, ...] = ()
    secrets: tuple[SecretId, ...] = ()
    nodes: tuple[BackupNode, ...] = ()
    contents: int = 0
    missing: tuple[BlobDigest, ...] = ()
    identifies_local_users: bool = False


class VolumeContents(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Contents and origin of the backup of a volume, named `<project>/<name>`.

    `files` and `size_bytes` are known only after reading the whole backup. `storage` is `docker`, `wasm` or the host
    path of a bind mount; older releases left it empty. `omissions` name the application's data that it does not hold.
    """

    format: int
    release: str
    cluster: ClusterId
    volume: str
    node: str
    made_at_ms: WallMs
    files: int = 0
    size_bytes: Bytes = Bytes(0)
    storage: str = ""
    omissions: tuple[str, ...] = ()


class VolumeRestored(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A volume that was restored on `node`. Data from the repository has nothing from after `made_at_ms`."""

    volume: str
    node: str
    made_at_ms: WallMs | None = None
    omissions: tuple[str, ...] = ()


class RecoveryKeyRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Sets the public key (`age1...`) that future backups are encrypted to."""

    recipient: str
    request_id: RequestId | None = None


class BackupView(msgspec.Struct, frozen=True, kw_only=True):
    """A scheduled backup. `place` is its path on `node`, or the command that received it."""

    made_at_ms: WallMs
    node: str
    place: str
    size_bytes: Bytes


class SavedVolumeView(msgspec.Struct, frozen=True, kw_only=True):
    """The latest scheduled backup of a volume on `node`. `place` is empty if there is none yet."""

    volume: str
    node: str
    made_at_ms: WallMs | None = None
    place: str = ""
    size_bytes: Bytes = Bytes(0)
    overdue_s: int = 0
    failure: str = ""


class BackupsReply(msgspec.Struct, frozen=True, kw_only=True):
    """The backup recipient (empty without a recovery key) and the scheduled backups, newest first.

    `every_s`, `backups`, `failure` and `volumes` describe the files of a directory or command; `every_s` is null if no
    node schedules any. `overdue_s` is how late the cluster's backup is in any destination, and `left_out` has the
    reason for each volume that no destination covers.
    """

    observation: Observation
    recipient: str = ""
    every_s: int | None = None
    overdue_s: int = 0
    backups: tuple[BackupView, ...] = ()
    failure: str = ""
    volumes: tuple[SavedVolumeView, ...] = ()
    repository: RepositoryView | None = None
    left_out: dict[str, str] = {}


class BackupSection(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Scheduled cluster backups. One of the nodes that configure this section takes each backup."""

    every_hours: float = 0.0
    """Interval between backups. 0 disables them on this node."""

    directory: str = ""
    """Destination directory. It should be a remote mount, or be copied off the host."""

    command: tuple[str, ...] = ()
    """Program that receives each backup on standard input.

    Example: ["sh", "-c", "rclone rcat remote:backups/$ORCA_BACKUP_NAME"]. The name contains a timestamp.
    """

    keep: int = 14
    """Number of this cluster's backups to keep in `directory`. Older ones are deleted after each backup."""

    def __post_init__(self) -> None:
        if not (self.every_hours == 0 or 1 / 60 <= self.every_hours <= 24 * 366):
            raise ValueError(
                f"backup.every_hours is {self.every_hours:g}; must be between 0.0167 (a minute) and 8784 (a year)"
            )
        if bool(self.every_hours) != (bool(self.directory) != bool(self.command)):
            raise ValueError("backup requires every_hours and exactly one of directory and command")
        if self.directory and not self.directory.startswith("/"):
            raise ValueError(f"backup.directory is {self.directory!r}; must be an absolute path")
        if self.keep < 1:
            raise ValueError(f"backup.keep is {self.keep}; must be at least 1")


class RestoreOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The backup that a new node restores, and a callback that provides its recovery key.

    `file` may be a repository, whose credentials are in the environment. `at` then selects a backup, and the data is
    restored once the cluster has `nodes` nodes. If the original cluster still runs, the restore ends unless it
    `is_drill` or `takes_over`, or the user `agrees` to a question. `warn` takes the warnings in place of the log.
    """

    file: str
    read_key: Callable[[], str]
    read_environment: Callable[[], Mapping[str, str]] = dict
    restic_options: tuple[str, ...] = ()
    at: str = ""
    nodes: int = 1
    is_drill: bool = False
    takes_over: bool = False
    agrees: Callable[[str], bool] = lambda _: False
    warn: Callable[[str], None] | None = None
