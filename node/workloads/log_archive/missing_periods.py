"""Describe the periods that a search could not cover. Never blocks."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from node.workloads.log_archive.blocks import Gap, Loss
from node.workloads.log_archive.search import Search
from node.workloads.log_archive.segments import Origin
from orca.messages.times import format_time
from orca.model.ids import ServiceId, display_name
from orca.model.units import format_duration

_REASONS: Final = {
    Loss.FLOOD: "it wrote faster than logs.lines_per_s_max allows",
    Loss.ROTATED: "the runtime rotated its log before it was archived",
    Loss.REMOVED: "a replica was removed before the end of its log was archived",
    Loss.DAMAGED: "a log file is damaged",
}


def describe_gaps(node: str, gaps: Iterable[tuple[Origin, Gap]]) -> Iterator[str]:
    """Yield one message for each service and reason."""
    grouped = defaultdict[tuple[ServiceId, Loss], list[Gap]](list)
    for origin, gap in gaps:
        grouped[origin.owner, gap.loss].append(gap)
    for (service, loss), found in grouped.items():
        period = _period(min(one.from_ms for one in found), max(one.to_ms for one in found))
        count, where = sum(one.lines for one in found), f"of {display_name(service)} on {node}"
        if count:
            yield f"dropped {count:,} line{'s' * (count > 1)} {where} {period}: {_REASONS[loss]}"
        else:
            yield f"lines {where} may be missing {period}: {_REASONS[loss]}"


def describe_limits(node: str, search: Search, is_wanted: Callable[[ServiceId], bool], now_ms: int) -> Iterator[str]:
    """Yield a message for each part of the searched period that the archive does not cover."""
    ledger, kept_s, query = search.store.ledger, search.store.config.kept_s, search.query
    has_period = query.since_ms is not None or query.until_ms is not None
    is_recent = now_ms - ledger.began_ms < kept_s * 1000
    if ledger.began_ms > ledger.expired_ms and (has_period or is_recent) and search.overlaps(0, ledger.began_ms):
        yield f"{node} began to archive logs at {format_time(ledger.began_ms)}; earlier lines may be missing"
    if ledger.expired_ms and has_period and search.overlaps(0, ledger.expired_ms):
        limit = f"it keeps them for {format_duration(kept_s)} (logs.kept_s)"
        yield f"{node} has deleted logs {_period(0, ledger.expired_ms)}: {limit}"
    for service, at_ms in ledger.trimmed_ms.items():
        if is_wanted(service) and search.overlaps(0, at_ms):
            limit = "the archive reached logs.disk_bytes_max, or the disk was nearly full"
            yield f"{node} has deleted logs of {display_name(service)} {_period(0, at_ms)}: {limit}"
    if full := [one for one in ledger.disk_full_ms if search.overlaps(*one)]:
        yield f"lines on {node} may be missing {_period(full[0][0], full[-1][1])}: its disk was full"


def describe_backlog(node: str, behind: Iterable[tuple[Origin, int]]) -> Iterator[str]:
    """Yield a message for each service whose newest lines could not be copied in time."""
    earliest = {origin.owner: at_ms for origin, at_ms in sorted(behind, key=lambda one: -one[1])}
    for service, at_ms in earliest.items():
        period = f" after {format_time(at_ms)}" if at_ms else ""
        yield f"lines of {display_name(service)} on {node} may be missing{period}: its runtime is down or busy"


def _period(from_ms: int, to_ms: int) -> str:
    end = format_time(to_ms + 1000)
    return f"between {format_time(from_ms)} and {end}" if from_ms else f"before {end}"
