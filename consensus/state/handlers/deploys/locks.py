"""Deploy locks, which block other deploys to a project.

A lock belongs to any caller that knows its ID, not to an account, because users may share an account. It blocks only
deploys: emergency actions (rollback, stop, scale, pause) and releasing the lock remain open to everyone, and are
audited. A lock may have an expiry, in case its holder dies.
"""

from collections.abc import Iterable
from typing import Final, assert_never

from consensus.state.cluster import ClusterState
from consensus.state.commands.deploy_locks import AcquireLock, LockCommand, ReleaseLock
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    TEXT_MAX,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_text,
    check_time,
    touch,
)
from consensus.state.records.projects import LockRecord
from orca.model.ids import ProjectName, StateRevision
from orca.model.units import WallMs, format_duration

LOCKS_MAX: Final = 1_000


def apply_lock(state: ClusterState, at: StateRevision, command: LockCommand) -> HandlerResult:
    """Apply a deploy lock command."""
    match command:
        case AcquireLock():
            _acquire(state, command)
        case ReleaseLock():
            _release(state, command)
        case _:
            assert_never(command)
    touch(state, at)
    return NOTHING


def held_lock(state: ClusterState, project: ProjectName, now_ms: WallMs) -> LockRecord | None:
    """Return the unexpired lock on `project`, if any."""
    lock = state.locks.get(project)
    return None if lock is None or (lock.expires_at_ms is not None and lock.expires_at_ms <= now_ms) else lock


def lock_conflict(state: ClusterState, projects: Iterable[ProjectName], lock: str, now_ms: WallMs) -> str:
    """Return why a deploy to `projects` holding `lock` (an ID, or empty) is blocked, or an empty string."""
    own = False
    for project in projects:
        held = held_lock(state, project, now_ms)
        if held is not None and held.id != lock:
            return _describe_lock(held, now_ms)
        own |= held is not None
    # A caller that lost its lock must not proceed, since others may have deployed meanwhile.
    return "" if own or not lock else f"the lock {lock[:80]!r} is no longer held; acquire a new one"


def check_unlocked(state: ClusterState, projects: Iterable[ProjectName], lock: str, now_ms: WallMs) -> None:
    """Reject a deploy to `projects` if another caller has locked them."""
    refused = lock_conflict(state, projects, lock, now_ms)
    if refused:
        raise CommandRejected("conflict", refused)


def _describe_lock(held: LockRecord, now_ms: WallMs) -> str:
    why = f" ({held.note})" if held.note else ""
    since = format_duration(max(0, now_ms - held.since_ms) / 1000)
    return (
        f"deploys to project {held.project} have been locked by {held.holder} for {since}{why}; wait, or release the "
        f"lock with `orca lock release {held.project}`"
    )


def _acquire(state: ClusterState, command: AcquireLock) -> None:
    if not command.projects:
        raise CommandRejected("invalid_request", "no project specified; name the projects to lock")
    check_text("request_id", command.request_id)
    check_text("the note", command.note, length_max=TEXT_MAX, may_be_empty=True)
    if command.expires_at_ms is not None:
        check_time("expires_at_ms", command.expires_at_ms)
        if command.expires_at_ms <= command.at_ms:
            raise CommandRejected(
                "invalid_request", "the lock would already be expired; choose a later expiry, or none"
            )
    for project in command.projects:
        check_text("the project", project)
    check_unlocked(state, command.projects, "", command.at_ms)
    kept = {name: one for name, one in state.locks.items() if held_lock(state, name, command.at_ms) is not None}
    check_capacity("deploy locks", len(kept) + len(command.projects) - 1, LOCKS_MAX, "release some")
    for project in command.projects:
        kept[project] = LockRecord(
            id=command.request_id,
            project=project,
            holder=command.actor,
            origin=command.origin,
            since_ms=command.at_ms,
            note=command.note,
            expires_at_ms=command.expires_at_ms,
        )
    state.locks.clear()
    state.locks.update(kept)


def _release(state: ClusterState, command: ReleaseLock) -> None:
    held = state.locks.get(command.project)
    if held is None:
        raise CommandRejected("not_found", f"project {command.project[:80]!r} has no deploy lock")
    if command.lock and held.id != command.lock:
        raise CommandRejected("conflict", f"a different lock is now held: {_describe_lock(held, command.at_ms)}")
    del state.locks[command.project]
