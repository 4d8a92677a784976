"""Commands that schedule, claim and record automatic backups."""

from consensus.state.commands.base import Change, SystemCommand
from consensus.state.records.backup_repository import RepositorySettings, RepositoryStatus, RestoreProgress
from orca.model.ids import NodeId
from orca.model.units import WallMs


class PlanBackups(SystemCommand, frozen=True, kw_only=True, tag="plan_backups"):
    """Record that `node` is configured to back up every `every_ms`; 0 disables it."""

    node: NodeId
    every_ms: int


class ClaimBackup(SystemCommand, frozen=True, kw_only=True, tag="claim_backup"):
    """Give `node` the exclusive right to the due backup, which it started at `began_ms`.

    Repeating the command renews the claim. `volume` is `<project>/<name>@<node>`, or empty for a cluster backup.
    """

    node: NodeId
    began_ms: WallMs
    volume: str = ""


class SettleBackup(SystemCommand, frozen=True, kw_only=True, tag="settle_backup"):
    """Record the result of a claim by `node`: a backup at `place` or a failure, and any `removed` backups."""

    node: NodeId
    place: str = ""
    size_bytes: int = 0
    removed: tuple[str, ...] = ()
    failure: str = ""


class SetBackupRepository(Change, frozen=True, kw_only=True, tag="set_backup_repository"):
    """Use the repository that `runner` has opened, or none."""

    runner: NodeId
    settings: RepositorySettings | None = None


class _RunnerCommand(SystemCommand, frozen=True, kw_only=True):
    """Applies only to the repository that was set at `since_ms`."""

    runner: NodeId
    since_ms: WallMs


class ClaimRepository(_RunnerCommand, frozen=True, kw_only=True, tag="claim_repository"):
    """Take the repository over from `previous`."""

    previous: NodeId


class RecordRepositoryStatus(_RunnerCommand, frozen=True, kw_only=True, tag="record_repository_status"):
    """Record the result of a backup or verification."""

    status: RepositoryStatus


class RecordRestoreProgress(_RunnerCommand, frozen=True, kw_only=True, tag="record_restore_progress"):
    """Record what is left of a restore, or end it."""

    progress: RestoreProgress | None = None


RepositoryCommand = SetBackupRepository | ClaimRepository | RecordRepositoryStatus | RecordRestoreProgress
BackupCommand = PlanBackups | ClaimBackup | SettleBackup | RepositoryCommand
