"""Limits on the logs that a node keeps of replaced replicas. No I/O."""

from collections import Counter
from collections.abc import Iterable
from typing import Final

import msgspec

from orca.model.ids import AllocationId, ServiceId, SpecRevision
from orca.model.units import WallMs

LINES_MAX: Final = 1_000
REPLICA_BYTES_MAX: Final = 256 * 2**10
SERVICE_REPLICAS_MAX: Final = 20
NODE_REPLICAS_MAX: Final = 2_000
NODE_BYTES_MAX: Final = 64 * 2**20
AGE_MS_MAX: Final = 7 * 24 * 3600 * 1000


class KeptLog(msgspec.Struct, frozen=True, kw_only=True):
    """The replica that a stored log came from, when it was removed, and the size of its lines."""

    allocation: AllocationId
    service: ServiceId
    slot: int
    revision: SpecRevision
    removed_at_ms: WallMs
    size_bytes: int = 0


def expired(logs: Iterable[KeptLog], now_ms: WallMs) -> list[AllocationId]:
    """Return the logs to delete so that the rest are within every limit. The oldest go first."""
    by_service = Counter[ServiceId]()
    count = size_bytes = 0
    found = []
    for log in sorted(logs, key=lambda one: (-one.removed_at_ms, one.allocation)):
        by_service[log.service] += 1
        if by_service[log.service] > SERVICE_REPLICAS_MAX or now_ms - log.removed_at_ms > AGE_MS_MAX:
            found.append(log.allocation)
            continue
        count += 1
        size_bytes += log.size_bytes
        if count > NODE_REPLICAS_MAX or size_bytes > NODE_BYTES_MAX:
            found.append(log.allocation)
    return found
