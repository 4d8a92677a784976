"""Read time series from the store and the current minute together."""

from collections.abc import Callable

import trio

from node.monitoring.timeseries.aggregation import (
    MINUTE_S,
    Minute,
    Point,
    Recorder,
    downsample,
    means_of,
    points_of_seconds,
    step_for,
)
from node.monitoring.timeseries.store import SECONDS_KEPT_S, SeriesStore


class SeriesReader:
    """Reads this node's time series."""

    def __init__(self, recorder: Recorder, store: SeriesStore) -> None:
        self._recorder = recorder
        self._store = store

    async def read(
        self, since_s: int, until_s: int, wanted: Callable[[str], bool], *, now_s: int, points_max: int
    ) -> tuple[int, dict[str, list[Point]]]:
        """Return the step in seconds and up to `points_max` points per series in [`since_s`, `until_s`)."""
        by_seconds = now_s - since_s <= SECONDS_KEPT_S
        step_s = step_for(max(1, until_s - since_s - 1), points_max, 1 if by_seconds else MINUTE_S)
        is_open = self._recorder.minute()
        chosen = None
        if is_open is not None:
            chosen = Minute(is_open.start_s, {name: one[:] for name, one in is_open.series.items() if wanted(name)})

        def read() -> dict[str, list[Point]]:
            found = self._store.read(since_s, until_s, wanted, by_seconds=by_seconds)
            if chosen is not None:
                _add(found, chosen, by_seconds=by_seconds)
            # A minute's point is stamped with its start but covers the whole minute.
            first = since_s if by_seconds else since_s - MINUTE_S + 1
            return {
                name: downsample([one for one in points if first <= one.at_s < until_s], step_s)
                for name, points in found.items()
            }

        return step_s, await trio.to_thread.run_sync(read)


def _add(found: dict[str, list[Point]], minute: Minute, *, by_seconds: bool) -> None:
    if by_seconds:
        for name, values in minute.series.items():
            found.setdefault(name, []).extend(points_of_seconds(minute.start_s, values))
    else:
        for name, (mean, peak) in means_of(minute).items():
            found.setdefault(name, []).append(Point(minute.start_s, mean, peak))
