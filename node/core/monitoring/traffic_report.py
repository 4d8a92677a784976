"""The recent responses of services, as one node reports them to the others. No I/O."""

from typing import Annotated, Final

import msgspec

from orca.model.ids import ServiceId

LATENCY_BOUNDS_S: Final = tuple(0.0001 * 1.1**slot for slot in range(183))
"""The upper bounds of the latency slots, 10% apart, up to about an hour. Peers and proxy workers rely on them."""
REPORT_BYTES_MAX: Final = 32 * 1024
_Count = Annotated[int, msgspec.Meta(ge=0)]


class TrafficStep(msgspec.Struct, frozen=True, array_like=True):
    """The requests on one route that ended in the few seconds before `at_s`.

    `errors` is the number of `responses` with a 5xx status. `latencies` counts by slot, and includes the requests whose
    client gave up.
    """

    at_s: int
    responses: _Count
    errors: _Count
    latencies: dict[_Count, _Count]


class ServiceReport(msgspec.Struct, frozen=True, array_like=True):
    """The steps of each route of a service. With `is_asking`, the node wants those of the other nodes."""

    is_asking: bool
    routes: dict[str, tuple[TrafficStep, ...]]


class TrafficReport(msgspec.Struct, frozen=True, kw_only=True):
    """One node's report. `at_s` and the times of the steps are on its own clock, so only their differences matter."""

    at_s: int = 0
    services: dict[ServiceId, ServiceReport] = {}


class Rejection(msgspec.Struct, frozen=True):
    """A path that used to work and now gets `status`. It has `share` of its service's requests.

    `at_s` is the time of its last rejection, counted as in `RecentRequests`.
    """

    path: str
    status: int
    share: Annotated[float, msgspec.Meta(ge=0, le=1)]
    at_s: int = 0


class RecentRequests(msgspec.Struct, frozen=True, kw_only=True):
    """One node's steps of all routes of a service, and its errors by time and path.

    Times count from the moment of the report, so they are zero or negative.
    """

    steps: tuple[TrafficStep, ...] = ()
    failing_paths: dict[int, dict[str, _Count]] = {}
    rejections: tuple[Rejection, ...] = ()


def encode_traffic(report: TrafficReport) -> bytes:
    """Encode as many services as fit in a fact. For the others, each node has only its own counts."""
    kept, size = {}, 0
    for service, one in report.services.items():
        needed = len(msgspec.msgpack.encode((service, one)))
        if size + needed <= REPORT_BYTES_MAX:
            kept[service], size = one, size + needed
    return msgspec.msgpack.encode(TrafficReport(at_s=report.at_s, services=kept))
