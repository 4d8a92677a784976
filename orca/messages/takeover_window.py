"""Describe what a takeover may have lost."""

from orca.messages.times import format_end, format_time
from orca.model.failover.views import UNCONFIRMED_WRITES, TakeoverView
from orca.model.volumes.views import describe_lost_span


def describe_window(takeover: TakeoverView) -> str:
    """Name the time in which writes may be lost. It is rounded outward, so that a loss is never understated."""
    start_ms, end_ms = takeover.data_at_ms, takeover.failed_at_ms or takeover.at_ms
    if takeover.is_planned:
        return "nothing was lost"
    if takeover.is_forced:
        since = "" if start_ms is None else f" after {format_time(start_ms)}"
        return f"it was forced, so any write{since} may be lost, even a confirmed one"
    if start_ms is None:
        return f"{UNCONFIRMED_WRITES} shortly before {format_end(end_ms)} may be lost"
    if start_ms >= end_ms:
        return f"its data has every write until the failure at {format_time(end_ms)}"
    span = describe_lost_span(start_ms, end_ms)
    return f"{UNCONFIRMED_WRITES} of the {span} from {format_time(start_ms)} to {format_end(end_ms)} may be lost"
