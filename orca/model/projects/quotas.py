"""API bodies for project quotas."""

import msgspec
from msgspec import UNSET, UnsetType

from orca.model.ids import ProjectName, RequestId
from orca.model.observation import Observation
from orca.model.units import Bytes, MilliCpu


class QuotaView(msgspec.Struct, frozen=True, kw_only=True):
    """A project's limits (null is unlimited) and usage. `copies` is the replica limit.

    `unbound` counts replicas without a CPU or memory limit; a missing limit counts as zero.
    """

    project: ProjectName
    cpu_milli: MilliCpu | None = None
    memory_bytes: Bytes | None = None
    copies: int | None = None
    cpu_milli_taken: int = 0
    memory_bytes_taken: int = 0
    copies_taken: int = 0
    unbound: int = 0


class QuotasReply(msgspec.Struct, frozen=True, kw_only=True):
    """Quotas by project or, after a change, the quota that was set or removed."""

    observation: Observation
    quotas: tuple[QuotaView, ...] = ()


class QuotaRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Limits to change. Null removes a limit; an omitted field keeps it."""

    cpu_milli: int | UnsetType | None = UNSET
    memory_bytes: int | UnsetType | None = UNSET
    copies: int | UnsetType | None = UNSET
    request_id: RequestId | None = None
