"""Handle scheduled backups. A node claims a backup first, so that no two nodes make the same one.

A claim that is not renewed within `CLAIM_MS` expires, because its node is presumed dead.
"""

from typing import Final

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands.backups import BackupCommand, ClaimBackup, PlanBackups, SettleBackup
from consensus.state.handlers.backups.repository import apply_repository
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    TEXT_MAX,
    CommandRejected,
    HandlerResult,
    check_text,
    check_time,
    is_claim_held,
    touch,
)
from consensus.state.records.backups import BackupClaim, BackupRecord, BackupsRecord, SavedVolume
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import NodeId, StateRevision
from orca.model.units import is_in_future

MADE_KEPT: Final = 50
VOLUMES_KEPT: Final = 5_000
CLAIM_MS: Final = 300_000
EVERY_MS_MIN: Final = 60_000
EVERY_MS_MAX: Final = 366 * 86_400_000


def apply_backup(state: ClusterState, at: StateRevision, command: BackupCommand) -> HandlerResult:
    """Apply a backup command."""
    match command:
        case PlanBackups():
            state.backups = _planned(state, command)
        case ClaimBackup():
            state.backups = _claimed(state, command)
        case SettleBackup():
            state.backups = _settled(state.known_backups, command)
        case _:
            apply_repository(state, at, command)
    touch(state, at)
    return NOTHING


def drop_backup_schedule(state: ClusterState, node: NodeId) -> None:
    """Drop the schedule and claim of `node`, keeping the records of its completed backups."""
    known = state.known_backups
    if node in known.plans:
        claim = None if known.claim is not None and known.claim.node == node else known.claim
        plans = {one: every_ms for one, every_ms in known.plans.items() if one != node}
        state.backups = msgspec.structs.replace(known, plans=plans, claim=claim)


def _planned(state: ClusterState, command: PlanBackups) -> BackupsRecord:
    if command.node not in state.nodes:
        raise CommandRejected("forbidden", f"cannot schedule backups: {command.node} is not a node of this cluster")
    if not command.every_ms:
        drop_backup_schedule(state, command.node)
        return state.known_backups
    if not EVERY_MS_MIN <= command.every_ms <= EVERY_MS_MAX:
        raise CommandRejected(
            "invalid_request", f"invalid backup interval {command.every_ms} ms: must be a minute to a year"
        )
    known = state.known_backups
    return msgspec.structs.replace(
        known,
        plans={**known.plans, command.node: command.every_ms},
        since_ms=known.since_ms if known.plans else command.at_ms,
    )


def _claimed(state: ClusterState, command: ClaimBackup) -> BackupsRecord:
    def must_wait(until_ms: int, longest_ms: int) -> bool:
        return is_claim_held(until_ms - longest_ms, longest_ms, command.at_ms, state.schema)

    known = state.known_backups
    if command.node not in known.plans or known.due_at_ms is None:
        raise CommandRejected("conflict", f"{command.node} is not configured to make backups")
    check_time("began_ms", command.began_ms)
    claim = known.claim
    check_text("the volume", command.volume, length_max=TEXT_MAX, may_be_empty=True)
    is_same = claim is not None and (claim.node, claim.began_ms, claim.volume) == (
        command.node,
        command.began_ms,
        command.volume,
    )
    if claim is not None and claim.node != command.node and must_wait(claim.seen_ms + CLAIM_MS, CLAIM_MS):
        raise CommandRejected("conflict", f"{claim.node} is already making a backup")
    due_at_ms = known.due_at_ms
    if command.volume:
        saved = known.volumes.get(command.volume)
        due_at_ms = 0 if saved is None or saved.made is None else saved.made.at_ms + (known.every_ms or 0)
    if state.schema >= SchemaChange.FUTURE_TIMES and is_in_future(known.since_ms, command.at_ms):
        known = msgspec.structs.replace(known, since_ms=command.at_ms)
    elif must_wait(due_at_ms, known.every_ms or 0) and not is_same:
        raise CommandRejected("conflict", "no backup is due yet")
    claim = BackupClaim(node=command.node, began_ms=command.began_ms, seen_ms=command.at_ms, volume=command.volume)
    return msgspec.structs.replace(known, claim=claim)


def _settled(known: BackupsRecord, command: SettleBackup) -> BackupsRecord:
    if known.claim is None or known.claim.node != command.node:
        raise CommandRejected("conflict", f"{command.node} has no backup claim")
    check_text("the failure", command.failure, length_max=TEXT_MAX, may_be_empty=True)
    volume = known.claim.volume
    if command.failure and volume:
        before = known.volumes.get(volume, SavedVolume())
        return _with_volume(known, volume, msgspec.structs.replace(before, failure=command.failure))
    if command.failure:
        return msgspec.structs.replace(known, claim=None, failure=command.failure)
    check_text("the location", command.place, length_max=TEXT_MAX)
    # A backup reflects the state at its start, not changes made while it was written.
    made = BackupRecord(
        at_ms=known.claim.began_ms, node=command.node, place=command.place, size_bytes=max(0, command.size_bytes)
    )
    if volume:
        return _with_volume(known, volume, SavedVolume(made=made))
    there = [one for one in known.made if one.place not in command.removed]
    return msgspec.structs.replace(known, claim=None, failure="", made=(*there, made)[-MADE_KEPT:])


def _with_volume(known: BackupsRecord, volume: str, saved: SavedVolume) -> BackupsRecord:
    """Record a volume's result, evicting the least recently attempted, which are presumably no longer backed up."""
    others = [(one, record) for one, record in known.volumes.items() if one != volume]
    return msgspec.structs.replace(known, claim=None, volumes=dict([*others, (volume, saved)][-VOLUMES_KEPT:]))
