"""The records of a project's restores. They exist since schema 4; `handlers.restores.phases` has their rules."""

import msgspec

from consensus.state.records.base import Record
from consensus.state.records.services import RevisionRecord
from orca.model.ids import NodeId, ServiceId, SpecRevision
from orca.model.restores.views import UNDO_MS, RestorePhase, SourceKind, VolumeSource
from orca.model.units import WallMs


class ServiceGoal(Record, frozen=True, kw_only=True):
    """The revision that a service has at the end of a restore, and whether it runs.

    Since schema 5, the service may be one that was removed, or it `is_removed` itself. With `has_earlier_secrets` it
    gets the values that the revision ran with, even if they have been rotated.
    """

    revision: SpecRevision
    is_running: bool
    is_removed: bool = False
    has_earlier_secrets: bool = False


class FormerService(Record, frozen=True, kw_only=True):
    """A removed service of a project that can be restored. Since schema 5.

    It has its `revisions` until `kept_until_ms`. `release` is the deploy that pruned it, if one did.
    """

    id: ServiceId
    created_at_ms: WallMs
    removed_at_ms: WallMs
    kept_until_ms: WallMs
    revisions: tuple[RevisionRecord, ...]
    stopped_at_ms: WallMs | None = None
    release: int = 0
    approved: tuple[str, ...] = ()
    home: NodeId | None = None
    has_completed: bool = False


class ReplacedData(Record, frozen=True, kw_only=True):
    """What a restore has replaced at `at_ms`: the data, and the revisions of the `services` that it changed."""

    at_ms: WallMs
    sources: tuple[VolumeSource, ...]
    services: dict[ServiceId, ServiceGoal] = msgspec.field(default_factory=dict)
    volume: str = ""
    """The `volume` of that restore. Since schema 5."""
    is_checkpoint: bool = False

    @property
    def until_ms(self) -> WallMs:
        """When it may be deleted."""
        return WallMs(self.at_ms + UNDO_MS)


class ProjectRestore(Record, frozen=True, kw_only=True):
    """A project's latest restore. With `is_copy` it gives a new project its first data, and keeps nothing.

    `kept` has the data from before it, complete at `kept_at_ms`. `finished` has the keys of the sources that need no
    more work in this phase. The services return to `before`, or on success to `goals`. `replaced` has what the restores
    so far have replaced, oldest first.
    """

    id: str
    phase: RestorePhase
    began_at_ms: WallMs
    actor: str
    sources: tuple[VolumeSource, ...]
    is_copy: bool = False
    kept: tuple[VolumeSource, ...] = ()
    kept_at_ms: WallMs | None = None
    finished: tuple[str, ...] = ()
    before: dict[ServiceId, ServiceGoal] = msgspec.field(default_factory=dict)
    goals: dict[ServiceId, ServiceGoal] = msgspec.field(default_factory=dict)
    failure: str = ""
    is_stuck: bool = False
    """Whether putting the kept data back has failed. That is tried again."""
    is_on_mixture: bool = False
    """Whether it has taken the place of one that was stuck, so that the data from before it must not be used."""
    replaced: tuple[ReplacedData, ...] = ()
    volume: str = ""
    """The one volume to which it is limited, if any. Its undo then leaves the code alone. Since schema 5."""
    is_checkpoint: bool = False
    """Whether it only keeps the data for an update; see `handlers.updates.checkpoints`. Since schema 6."""
    left_by_update: tuple[VolumeSource, ...] = ()
    """What a failed update left. The history drops it if space is short, as that update may have filled the pool."""
    is_undo: bool = False
    """Whether it undoes an earlier restore or an update. Since schema 8."""

    @property
    def is_last_to_replace(self) -> bool:
        """Whether an undo takes back this restore. One that has failed has usually changed nothing."""
        if not self.replaced:
            return False
        return self.is_on_mixture or self.replaced[-1].at_ms == self.began_at_ms

    @property
    def must_keep_failed_update(self) -> bool:
        """Whether a checkpoint has yet to keep what it will overwrite.

        No client has written to that data, but a worker may have fetched something that exists nowhere else.
        """
        return self.is_checkpoint and self.phase is RestorePhase.REVERTING and not self.left_by_update

    @property
    def work(self) -> tuple[VolumeSource, ...]:
        """All that the present phase has to keep or write."""
        return () if self.phase.has_ended else self.kept if self.phase is RestorePhase.REVERTING else self.sources

    @property
    def pending(self) -> tuple[VolumeSource, ...]:
        """The part of `work` that is left."""
        return tuple(source for source in self.work if source.key not in self.finished)

    def needed(self, now_ms: WallMs) -> list[VolumeSource]:
        """Return the snapshots and backups that must not be deleted."""
        running = () if self.phase.has_ended else (*self.sources, *self.kept)
        return [*running, *(source for data in self.replaced if now_ms < data.until_ms for source in data.sources)]

    def waits_for_pool(self) -> bool:
        """Return whether snapshots are still to be restored. They replace the whole subvolume, so they come first."""
        return any(source.kind is SourceKind.SNAPSHOT for source in self.pending)
