"""Commands that affect the whole cluster."""

from typing import ClassVar

from msgspec import UNSET, UnsetType

from consensus.state.commands.base import FIRST_SCHEMA, Change
from orca.model.nodes.rebalancing import Rebalancing


class ChangeSettings(Change, frozen=True, kw_only=True, tag="change_settings"):
    """Update the given cluster settings. If `voters` is None, the count follows the cluster's size."""

    name: str | UnsetType = UNSET
    voters: int | UnsetType | None = UNSET
    gossip_key_version: int | UnsetType = UNSET
    gossip_key_removals: int | UnsetType = UNSET
    rebalancing: Rebalancing | UnsetType = UNSET
    backup_recipient: str | UnsetType = UNSET


class RaiseSchema(Change, frozen=True, kw_only=True, tag="raise_schema"):
    """Allow commands of schema `to`, which every node now supports."""

    since: ClassVar[int] = FIRST_SCHEMA

    to: int


class BeginEpoch(Change, frozen=True, kw_only=True, tag="begin_epoch"):
    """Record a forced new quorum. All later fencing tokens exceed those of earlier epochs."""

    since: ClassVar[int] = FIRST_SCHEMA

    epoch: int


ClusterCommand = ChangeSettings | RaiseSchema | BeginEpoch
