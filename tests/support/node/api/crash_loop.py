"""The events of a crash loop, for the in-memory node."""

import msgspec

from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId, ServiceId
from orca.model.units import WallMs
from tests.support.node.api.fake_node import FakeControl, event


def crashing(control: FakeControl, service: ServiceId, allocation: AllocationId) -> None:
    """Record three restarts of a replica, just now."""
    now = control.observation().at_ms
    for _ in range(3):
        number = len(control.recorded) + 1
        one = event(number, service, EventKind.ALLOCATION_RESTARTING)
        control.recorded.append(
            msgspec.structs.replace(
                one,
                at_ms=WallMs(now),
                allocation=allocation,
                message="x: exit code 1; again in 1 s",
                severity=Severity.WARNING,
            )
        )
