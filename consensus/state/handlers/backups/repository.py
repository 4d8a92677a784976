"""Handle the backup repository. Only its runner may record results, so a former one cannot overwrite them."""

from typing import Final, assert_never

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.backups import (
    ClaimRepository,
    RecordRepositoryStatus,
    RecordRestoreProgress,
    RepositoryCommand,
    SetBackupRepository,
)
from consensus.state.handlers.deploys.revisions import deadline_of
from consensus.state.handlers.results_and_validation import TEXT_MAX, CommandRejected, check_text, touch_plans
from consensus.state.queries.backups import restore_hold
from consensus.state.records.backup_repository import RepositoryRecord
from orca.model.ids import StateRevision
from orca.model.services.views import RolloutState

ENTRIES_MAX: Final = 20_000


def apply_repository(state: ClusterState, at: StateRevision, command: RepositoryCommand) -> None:
    """Apply a command about the repository."""
    if command.runner not in state.nodes:
        raise CommandRejected("not_found", f"node {command.runner} is not in the cluster")
    known = state.known_backups.repository
    if isinstance(command, SetBackupRepository):
        _store(state, _configured(known, command))
        return
    expected = command.previous if isinstance(command, ClaimRepository) else command.runner
    if known is None or (known.since_ms, known.runner) != (command.since_ms, expected):
        raise CommandRejected("conflict", "the backup repository has changed, or another node has taken it over")
    match command:
        case ClaimRepository():
            _store(state, replace(known, runner=command.runner, status=replace(known.status, needs_runner=False)))
        case RecordRepositoryStatus():
            if len(command.status.copies) + len(command.status.verifications) > ENTRIES_MAX:
                raise CommandRejected("invalid_request", f"a backup's status has more than {ENTRIES_MAX} entries")
            _store(state, replace(known, status=command.status))
            _date_volumes(state, command)
        case RecordRestoreProgress():
            _advance_restore(state, known, command)
            touch_plans(state, at)
        case _:
            assert_never(command)


def _store(state: ClusterState, record: RepositoryRecord | None) -> None:
    state.backups = replace(state.known_backups, repository=record)


def _date_volumes(state: ClusterState, command: RecordRepositoryStatus) -> None:
    for one in command.status.copies:
        record = state.volumes.get(one.volume)
        if record is not None and (one.at_ms or 0) > (record.backup_at_ms or 0):
            state.volumes[one.volume] = replace(record, backup_at_ms=one.at_ms)


def _configured(known: RepositoryRecord | None, command: SetBackupRepository) -> RepositoryRecord | None:
    settings = command.settings
    if known is not None and settings is not None and known.settings.url == settings.url:
        return replace(known, settings=settings)
    if known is not None and known.restore is not None:
        raise CommandRejected("conflict", "the cluster is being restored; wait, or run `orca backup restore --cancel`")
    if settings is None:
        return None
    check_text("the repository", settings.url, length_max=TEXT_MAX)
    return RepositoryRecord(settings=settings, since_ms=command.at_ms, runner=command.runner)


def _advance_restore(state: ClusterState, known: RepositoryRecord, command: RecordRestoreProgress) -> None:
    """The time that a service was held does not count against its rollout."""
    progress = command.progress
    if progress is not None and (known.restore is None or len(progress.pending) > len(known.restore.pending)):
        raise CommandRejected("conflict", "the restore has ended or advanced meanwhile")
    held = [one for one in state.services.values() if restore_hold(state, one.id)]
    _store(state, replace(known, restore=progress))
    for one in held:
        if one.rollout.state is RolloutState.PROGRESSING and not restore_hold(state, one.id):
            rollout = replace(one.rollout, deadline_at_ms=deadline_of(one.spec, command.at_ms))
            state.services[one.id] = replace(one, rollout=rollout)
