"""Settings, the schema in force, and the group's epoch."""

from typing import Final, assert_never

import msgspec
from msgspec import UNSET

from consensus.state.applying.results import NOTHING, Done, Refusal, check_text, touch, touch_plans
from consensus.state.applying.volumes import adopt_volumes
from consensus.state.cluster import ClusterState
from consensus.state.commands import BeginEpoch, ChangeSettings, GroupCommand, RaiseSchema
from consensus.state.schema import explain_lag
from orca.model.ids import StateRevision

VOTERS_MAX: Final = 7
EPOCH_MAX: Final = 4_096
"""Fencing numbers stay below 2**53, which every JSON reader keeps exact."""
KEY_VERSION_MAX: Final = 2**31
RECIPIENT_BEGIN: Final = "age1"


def apply_group(state: ClusterState, at: StateRevision, command: GroupCommand) -> Done:
    """Carry out a command about the cluster as a whole."""
    match command:
        case ChangeSettings():
            return _change_settings(state, at, command)
        case RaiseSchema():
            return _raise_schema(state, at, command)
        case BeginEpoch():
            if not state.epoch < command.epoch <= EPOCH_MAX:
                raise Refusal(
                    "conflict", f"the group is in epoch {state.epoch}; the next is larger and at most {EPOCH_MAX}"
                )
            state.epoch = command.epoch
            touch(state, at)
            return NOTHING
        case _:
            assert_never(command)


def _change_settings(state: ClusterState, at: StateRevision, command: ChangeSettings) -> Done:
    settings = state.settings
    if command.name is not UNSET:
        check_text("the cluster's name", command.name)
        settings = msgspec.structs.replace(settings, name=command.name)
    if command.voters is not UNSET:
        voters = command.voters
        if voters is not None and not (1 <= voters <= VOTERS_MAX and voters % 2):
            raise Refusal("invalid_request", f"{voters} voters cannot be; 1, 3, 5 or {VOTERS_MAX} is right")
        settings = msgspec.structs.replace(settings, voters=voters)
    if command.gossip_key_version is not UNSET:
        version = command.gossip_key_version
        if not settings.gossip_key_version < version <= KEY_VERSION_MAX:  # a version is one key's
            raise Refusal("conflict", f"the gossip key is at version {settings.gossip_key_version} and only goes on")
        settings = msgspec.structs.replace(settings, gossip_key_version=version)
    if command.gossip_key_removals is not UNSET:
        removals = command.gossip_key_removals
        if not settings.gossip_key_removals <= removals <= len(state.revoked):
            raise Refusal("conflict", f"{len(state.revoked)} nodes were removed, so no key is there for {removals}")
        settings = msgspec.structs.replace(settings, gossip_key_removals=removals)
    if command.backup_recipient is not UNSET:
        _check_recipient(command.backup_recipient)
        settings = msgspec.structs.replace(settings, backup_recipient=command.backup_recipient)
    if command.rebalancing is not UNSET:
        # Who asks for it again does not want to wait.
        settings = msgspec.structs.replace(settings, rebalancing=command.rebalancing, is_moving=False, moved_at_ms=None)
        if settings != state.settings:
            touch_plans(state, at)
    if settings != state.settings:
        state.settings = settings
        touch(state, at)
    return NOTHING


def _check_recipient(recipient: str) -> None:
    if not recipient.startswith(RECIPIENT_BEGIN):
        raise Refusal("invalid_request", f"the public half of a recovery key begins with {RECIPIENT_BEGIN}")
    check_text("the recovery key", recipient)


def _raise_schema(state: ClusterState, at: StateRevision, command: RaiseSchema) -> Done:
    if command.to <= state.schema:
        raise Refusal("conflict", f"schema {state.schema} is in force already")
    if not state.nodes:
        raise Refusal("conflict", "no node is admitted yet, so nobody knows what they all know")
    lag = explain_lag(state, command.to)
    if lag:
        raise Refusal("conflict", f"not every node knows schema {command.to}: {lag}")
    state.schema = command.to
    adopt_volumes(state)
    touch_plans(state, at)
    return NOTHING
