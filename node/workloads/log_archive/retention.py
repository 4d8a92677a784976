"""Decide how much the log archive may hold, and which segments to delete. No I/O."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

from node.workloads.log_archive.segments import Segment
from orca.model.ids import ServiceId, split_service_id
from orca.model.units import is_in_future

RESERVE_BYTES_MAX: Final = 5 * 2**30
FLOOR_BYTES: Final = 16 * 2**20
"""Kept even without disk space, in memory if necessary: the logs are needed most when a disk is full."""


def spare_bytes(free_bytes: int, total_bytes: int) -> int:
    """Return the free space beyond the reserve that the archive leaves to others; negative if that is in use."""
    return free_bytes - min(total_bytes // 10, RESERVE_BYTES_MAX)


def budget_bytes(configured: int, on_disk: int, spare: int) -> int:
    """Return the size limit. It shrinks when other data needs the disk."""
    return min(configured, max(FLOOR_BYTES, on_disk + spare))


def segment_bytes(budget: int) -> int:
    """Return the size at which a segment is sealed, and so the step in which history is deleted."""
    return max(32 * 1024, min(2**20, budget // 64))


def expired(logs: Iterable[Sequence[Segment]], before_ms: int, now_ms: int) -> list[Segment]:
    """Return the segments that ended before `before_ms`, except the newest of a replica that still exists."""
    found: list[Segment] = []
    for log in logs:
        count = 0
        for position, segment in enumerate(log, 1):
            if segment.last_ms < before_ms:
                count = position
            elif not is_in_future(segment.last_ms, now_ms):  # a misdated segment expires with the next one
                break
        found += log[: count if log[-1].is_closed else min(count, len(log) - 1)]
    return found


def over_budget(logs: Iterable[Sequence[Segment]], excess_bytes: int) -> list[Segment]:
    """Return segments that free `excess_bytes`: each is the oldest of the largest service in the largest project."""
    queues = defaultdict[ServiceId, list[tuple[int, int, Segment]]](list)
    projects = defaultdict[str, Counter[ServiceId]](Counter)
    for log in logs:
        age = 0
        for one in log:
            age = max(age, one.last_ms)  # a log is deleted from its start, even if the clock was set back
            if one.has_content:
                queues[one.origin.owner].append((age, one.number, one))
                projects[split_service_id(one.origin.owner)[0]][one.origin.owner] += one.size_bytes
    for queue in queues.values():
        queue.sort(key=lambda entry: entry[:2], reverse=True)
    found = []
    while excess_bytes > 0 and projects and (sizes := max(projects.values(), key=Counter.total)).total():
        ((service, _),) = sizes.most_common(1)
        found.append(queues[service].pop()[2])
        sizes[service] -= found[-1].size_bytes
        excess_bytes -= found[-1].size_bytes
    return found
