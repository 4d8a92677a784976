"""Recognize a rehearsal that one of Orca's own limits has ended, and name the setting that lifts it. No I/O.

Such a failure says nothing about the release, so its images are not refused.
"""

import re
from collections.abc import Mapping
from typing import Final

from consensus.scheduler.context import SchedulingContext
from consensus.state.queries.services.releases import services_of
from consensus.state.records.updates import UpdateRecord
from orca.model.ids import AllocationId
from orca.model.units import format_duration

IDLE_S_MIN: Final = 120.0
_BUSY_SHARE: Final = 0.05
"""The part of a CPU core above which a replica works. Health checks and the requests for its pages take less."""
# The kernel rejects a write or a connection without telling Orca, so the only evidence is the error that the app logs.
_NO_SPACE: Final = re.compile(r"quota exceeded|no space left|disk is full|EDQUOT|ENOSPC", re.IGNORECASE)
_NO_ROUTE: Final = re.compile(
    r"network is unreachable|failure in name resolution|name or service not known|could not resolve|no such host"
    r"|server misbehaving|bad address '|UnknownHost|ENETUNREACH|ENOTFOUND|EAI_AGAIN",
    re.IGNORECASE,
)


def limit_advice(situation: SchedulingContext, update: UpdateRecord, evidence: str) -> str:
    """Return the limit that may have caused a failure in the rehearsal; empty if none has. `evidence` has its logs."""
    if _is_out_of_space(situation, update) or (update.has_data and _NO_SPACE.search(evidence)):
        if update.budget_bytes is None:
            return "The copy ran out of space. Free some in the pool, or set `--budget` or `updates.budget`"
        return "The copy ran out of space. Raise `--budget` or `updates.budget`, or free some space in the pool"

    has_memory_limit = any(
        record.spec.resources.memory_bytes for record in services_of(situation.state, update.preview)
    )
    if "out of memory" in evidence and not has_memory_limit:
        return "The copy ran out of memory, which it shares with production. Free some on its server"

    if not update.allows_outgoing and _NO_ROUTE.search(evidence):
        return (
            "The copy has no outgoing traffic. If it cannot harm anyone by using production's accounts, add "
            "`--allow outgoing` or `updates.allow: [outgoing]`"
        )
    return ""


def _is_out_of_space(situation: SchedulingContext, update: UpdateRecord) -> bool:
    pools = (facts.pool for facts in situation.observed.nodes.values() if facts.pool is not None)
    return any(update.preview in pool.copies and pool.copies[update.preview].warning for pool in pools)


class Activity:
    """Tells from the CPU time of its replicas whether a rehearsal that is not healthy yet is still getting anywhere."""

    def __init__(self, update: UpdateRecord, now: float) -> None:
        self.stage = (update.id, update.phase, update.control)
        # A release that takes over half of the downtime would not be applied anyway.
        self._idle_s_max = max(IDLE_S_MIN, update.downtime_s / 2)
        self.sampled_at = now
        self._busy_at = now
        self._cpu_ns: Mapping[AllocationId, int] = {}

    def add_sample(self, cpu_ns: Mapping[AllocationId, int], now: float) -> str:
        """Return why the rehearsal must end; empty if it may go on."""
        busy_ns = _BUSY_SHARE * (now - self.sampled_at) * 1e9
        if any(used_ns - self._cpu_ns.get(replica, 0) > busy_ns for replica, used_ns in cpu_ns.items()):
            self._busy_at = now
        self._cpu_ns = {**self._cpu_ns, **cpu_ns}
        self.sampled_at = now

        if now - self._busy_at < self._idle_s_max:
            return ""
        return (
            f"the rehearsal has shown no progress for {format_duration(self._idle_s_max)}. If the release only needs "
            "more time, raise `--downtime` or `updates.downtime`, of which it gets half"
        )
