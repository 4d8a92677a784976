"""Convert metrics to load, measured in replicas' worth of work. No I/O."""

from collections.abc import Collection, Iterable
from statistics import mean
from typing import Final

from consensus.scheduler.autoscaling import Load
from orca.model.ids import AllocationId
from orca.model.monitoring.timeseries import SeriesView
from orca.model.spec.scaling import ScaleSpec
from orca.model.spec.service import ServiceSpec

CORE_MILLI: Final = 1000
CPU: Final = "cpu_milli"
REQUEST_RATE: Final = "answers_per_s"
IN_USE: Final = "in_use"
"""Recorded for each second in which a scale-to-zero service was used."""


def loads_of(
    spec: ServiceSpec, ready: Collection[AllocationId], series: Iterable[SeriesView], *, is_whole: bool
) -> tuple[Load, ...]:
    """Return a load for each scaling target of `spec` that has metrics.

    `ready` are its serving replicas. `series` holds the service's replica and proxy metrics; `is_whole` is false if a
    node did not respond.
    """
    scale = spec.scale
    assert scale is not None, "only autoscaled services are measured"
    found = list(series)
    loads = (_cpu_load(spec, scale, ready, found), _request_load(spec, scale, found, is_whole=is_whole))
    return tuple(one for one in loads if one is not None)


def _cpu_load(
    spec: ServiceSpec, scale: ScaleSpec, ready: Collection[AllocationId], series: list[SeriesView]
) -> Load | None:
    if scale.cpu_percent is None:
        return None
    used = [_mean(one) for one in series if one.figure == CPU and one.allocation in ready and one.points]
    if not used:
        return None
    full = spec.resources.cpu_milli or CORE_MILLI
    share = 100 * mean(used) / full
    return Load(
        what=f"CPU usage is {share:.0f}% (target {scale.cpu_percent}%)",
        total=sum(used) / (full * scale.cpu_percent / 100),
        measured=len(used),
    )


def _request_load(spec: ServiceSpec, scale: ScaleSpec, series: list[SeriesView], *, is_whole: bool) -> Load | None:
    if scale.answers_per_s is None:
        return None
    rate = sum(_mean(one) for one in series if one.figure == REQUEST_RATE and one.points)
    return Load(
        what=f"{rate:.0f} requests per second (target {scale.answers_per_s} per replica)",
        total=rate / scale.answers_per_s,
        measured=spec.replicas if is_whole else 0,
    )


def _mean(series: SeriesView) -> float:
    return mean(point.mean for point in series.points)
