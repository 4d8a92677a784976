"""API bodies for deploy locks."""

import msgspec

from orca.model.ids import ProjectName, RequestId
from orca.model.observation import Observation
from orca.model.services.locks_and_leases import LockView


class LocksReply(msgspec.Struct, frozen=True, kw_only=True):
    """The held locks or, after a change, those that were acquired or released."""

    observation: Observation
    locks: tuple[LockView, ...] = ()


class LockRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Locks all of `projects` atomically. The lock expires after `ttl_s`, or never if that is null."""

    projects: tuple[ProjectName, ...]
    note: str = ""
    ttl_s: float | None = None
    request_id: RequestId | None = None
