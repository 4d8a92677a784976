"""Commands that manage project quotas."""

from msgspec import UNSET, UnsetType

from consensus.state.commands.base import Change
from orca.model.ids import ProjectName


class SetQuota(Change, frozen=True, kw_only=True, tag="set_quota"):
    """Limit the total resources of `project`. None removes a limit; unset fields are unchanged."""

    project: ProjectName
    cpu_milli: int | UnsetType | None = UNSET
    memory_bytes: int | UnsetType | None = UNSET
    copies: int | UnsetType | None = UNSET


class RemoveQuota(Change, frozen=True, kw_only=True, tag="remove_quota"):
    """Remove the project's quota."""

    project: ProjectName


QuotaCommand = SetQuota | RemoveQuota
