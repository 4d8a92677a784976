"""Read and validate a service's autoscaling settings (`scale`)."""

import re
from collections.abc import Iterator
from typing import Final

from orca.model.spec.scaling import IDLE_S, ScaleSpec
from orca.model.spec.service import ServiceSpec
from orca.specs.error_collector import Fault, shown
from orca.specs.typed_cursor import Item, Section

REPLICAS_MAX: Final = 10_000
REQUESTS_MAX: Final = 1_000_000
_IDLE_S: Final = (60, 7 * 86_400)
_PERCENT: Final = re.compile(r"(\d{1,3}) ?%")


def read_scale(item: Item) -> ScaleSpec | None:
    """Read `{ min, max, cpu, requests, idle }`."""
    table = Section(item, ("min", "max", "cpu", "requests", "idle"))
    if not table.has("max"):
        item.refuse("the maximum number of replicas is missing", 'max = 10, and cpu = "70%" or requests = 50')
        return None
    idle, copies_min = table.get("idle"), table.read("min", Item.integer, 1)
    if idle is not None and copies_min:
        idle.refuse("idle only applies to services that can scale to zero", "min = 0")
    return ScaleSpec(
        copies_max=table.read("max", Item.integer, 1),
        copies_min=copies_min,
        cpu_percent=table.read("cpu", _percent, None),
        answers_per_s=table.read("requests", Item.integer, None),
        idle_s=round(table.read("idle", Item.duration, float(IDLE_S))),
    )


def _percent(item: Item) -> int | None:
    text = item.text()
    found = None if text is None else _PERCENT.fullmatch(text)
    if text is not None and found is None:
        item.refuse(f"invalid CPU percentage {shown(text)}", '"70%"')
    return None if found is None else int(found[1])


def find_scale_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Validate the autoscaling settings of `spec`."""
    scale = spec.scale
    if scale is None:
        return
    if not 0 <= scale.copies_min <= max(1, scale.copies_min) <= scale.copies_max <= REPLICAS_MAX:
        message = f"invalid range of {scale.copies_min} to {scale.copies_max} replicas"
        yield Fault("scale", message, f"0 <= min <= max, and max from 1 to {REPLICAS_MAX}")
    elif not scale.copies_min <= spec.replicas <= scale.copies_max:
        message = f"replicas = {spec.replicas} is outside the range of {scale.copies_min} to {scale.copies_max}"
        yield Fault("replicas", message, "a number in that range, or omit it to start at the minimum")
    if scale.may_sleep and not (spec.routes or spec.ingress.tcp):
        yield Fault(
            "scale", "scaling to zero requires a route or TCP ingress port to wake the service", "a domain, or min = 1"
        )
    if scale.may_sleep and not _IDLE_S[0] <= scale.idle_s <= _IDLE_S[1]:
        yield Fault("scale", f"an idle time of {scale.idle_s} s is out of range", 'idle = "1m" to "7d"')
    if scale.cpu_percent is None and scale.answers_per_s is None and scale.copies_max > 1:
        yield Fault("scale", "the scaling target is missing", 'cpu = "70%" or requests = 50')
    if scale.cpu_percent is not None and not 1 <= scale.cpu_percent <= 100:
        yield Fault("scale", f"a CPU target of {scale.cpu_percent} % is out of range", "1 to 100 %")
    if scale.answers_per_s is not None and not 1 <= scale.answers_per_s <= REQUESTS_MAX:
        yield Fault(
            "scale", f"a target of {scale.answers_per_s} requests per second is out of range", f"1 to {REQUESTS_MAX}"
        )
    if spec.is_global or spec.is_job or spec.singleton is not None:
        kind = "global service" if spec.is_global else "job" if spec.is_job else "singleton"
        yield Fault("scale", f"a {kind} cannot be autoscaled", "no scale")
