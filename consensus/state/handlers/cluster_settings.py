"""Handle cluster settings, the active schema and the epoch."""

from typing import Final, assert_never

import msgspec
from msgspec import UNSET

from consensus.state.cluster import ClusterState
from consensus.state.commands import BeginEpoch, ChangeSettings, ClusterCommand, RaiseSchema
from consensus.state.handlers.migrations import migrate
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    CommandRejected,
    HandlerResult,
    check_text,
    touch,
    touch_plans,
)
from consensus.state.handlers.updates.phases import abandon_updates
from consensus.state.schema import explain_lag
from orca.model.ids import StateRevision

VOTERS_MAX: Final = 7
EPOCH_MAX: Final = 4_096
"""Keeps fencing tokens below 2**53, which every JSON parser represents exactly."""
KEY_VERSION_MAX: Final = 2**31
RECIPIENT_PREFIX: Final = "age1"


def apply_cluster_command(state: ClusterState, at: StateRevision, command: ClusterCommand) -> HandlerResult:
    """Apply a cluster-wide command."""
    match command:
        case ChangeSettings():
            return _change_settings(state, at, command)
        case RaiseSchema():
            return _raise_schema(state, at, command)
        case BeginEpoch():
            if not state.epoch < command.epoch <= EPOCH_MAX:
                raise CommandRejected(
                    "conflict",
                    f"the cluster is in epoch {state.epoch}; the next must be higher and at most {EPOCH_MAX}",
                )
            state.epoch = command.epoch
            abandon_updates(state, at, command.at_ms)
            touch(state, at)
            return NOTHING
        case _:
            assert_never(command)


def _change_settings(state: ClusterState, at: StateRevision, command: ChangeSettings) -> HandlerResult:
    settings = state.settings
    if command.name is not UNSET:
        check_text("the cluster's name", command.name)
        settings = msgspec.structs.replace(settings, name=command.name)
    if command.voters is not UNSET:
        voters = command.voters
        if voters is not None and not (1 <= voters <= VOTERS_MAX and voters % 2):
            raise CommandRejected("invalid_request", f"invalid voter count {voters}: must be 1, 3, 5 or {VOTERS_MAX}")
        settings = msgspec.structs.replace(settings, voters=voters)
    if command.gossip_key_version is not UNSET:
        version = command.gossip_key_version
        if not settings.gossip_key_version < version <= KEY_VERSION_MAX:  # one version per key
            raise CommandRejected(
                "conflict", f"the gossip key is at version {settings.gossip_key_version}; the next must be higher"
            )
        settings = msgspec.structs.replace(settings, gossip_key_version=version)
    if command.gossip_key_removals is not UNSET:
        removals = command.gossip_key_removals
        if not settings.gossip_key_removals <= removals <= len(state.revoked):
            raise CommandRejected(
                "conflict", f"invalid removal count {removals}: {len(state.revoked)} nodes were removed"
            )
        settings = msgspec.structs.replace(settings, gossip_key_removals=removals)
    if command.backup_recipient is not UNSET:
        _check_recipient(command.backup_recipient)
        settings = msgspec.structs.replace(settings, backup_recipient=command.backup_recipient)
    if command.rebalancing is not UNSET:
        # A repeated request skips the pause between rounds.
        settings = msgspec.structs.replace(settings, rebalancing=command.rebalancing, is_moving=False, moved_at_ms=None)
        if settings != state.settings:
            touch_plans(state, at)
    if settings != state.settings:
        state.settings = settings
        touch(state, at)
    return NOTHING


def _check_recipient(recipient: str) -> None:
    if not recipient.startswith(RECIPIENT_PREFIX):
        raise CommandRejected("invalid_request", f"a recovery public key must start with {RECIPIENT_PREFIX}")
    check_text("the recovery key", recipient)


def _raise_schema(state: ClusterState, at: StateRevision, command: RaiseSchema) -> HandlerResult:
    if command.to <= state.schema:
        raise CommandRejected("conflict", f"the cluster already runs schema {state.schema}")
    if not state.nodes:
        raise CommandRejected("conflict", "cannot upgrade the schema: no node is admitted yet")
    lag = explain_lag(state, command.to)
    if lag:
        raise CommandRejected("conflict", f"not every node supports schema {command.to}: {lag}")
    migrate(state, command.to, command.at_ms)
    touch_plans(state, at)
    return NOTHING
