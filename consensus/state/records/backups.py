"""Records of scheduled backups: who is making one, and which have been made."""

import msgspec

from consensus.state.records.backup_repository import RepositoryRecord
from consensus.state.records.base import Record
from orca.model.ids import NodeId
from orca.model.units import WallMs


class BackupClaim(Record, frozen=True, kw_only=True):
    """A backup of `volume` or the cluster that `node` started at `began_ms` and last confirmed at `seen_ms`."""

    node: NodeId
    began_ms: WallMs
    seen_ms: WallMs
    volume: str = ""


class BackupRecord(Record, frozen=True, kw_only=True):
    """A completed backup. `place` is a path on `node`, or the program that uploaded it."""

    at_ms: WallMs
    node: NodeId
    place: str
    size_bytes: int


class SavedVolume(Record, frozen=True, kw_only=True):
    """A volume's latest backup, and the error of the last attempt if it failed."""

    made: BackupRecord | None = None
    failure: str = ""


class BackupsRecord(Record, frozen=True, kw_only=True):
    """`plans` holds each participating node's backup interval in ms; backups have been enabled since `since_ms`.

    `made` lists recent cluster backups, oldest first, and `failure` is the error of the last attempt if it failed.
    `volumes` is keyed by `<project>/<name>@<node>`, ordered by last attempt.
    """

    plans: dict[NodeId, int] = msgspec.field(default_factory=dict)
    since_ms: WallMs = WallMs(0)
    claim: BackupClaim | None = None
    made: tuple[BackupRecord, ...] = ()
    failure: str = ""
    volumes: dict[str, SavedVolume] = msgspec.field(default_factory=dict)
    repository: RepositoryRecord | None = None

    @property
    def every_ms(self) -> int | None:
        """The shortest interval that any node requests, or None if none does."""
        return min(self.plans.values(), default=None)

    @property
    def due_at_ms(self) -> int | None:
        """The time the next backup is due (immediately for the first), or None if backups are disabled."""
        if self.every_ms is None:
            return None
        return max(self.since_ms, self.made[-1].at_ms + self.every_ms) if self.made else self.since_ms
