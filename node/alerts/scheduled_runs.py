"""Recognize the runs of a scheduled service by name, since events outlive the runs. No I/O."""

import re
from typing import Final

from orca.model.event import EventKind, NodeEvent
from orca.model.ids import ServiceId
from orca.model.job_derivation import CRON_ACTOR

_RUN_SUFFIX: Final = re.compile(r"-2\d{11}(?:\d\d-[0-9a-f]{6})?$")


def source_of(service: ServiceId) -> ServiceId:
    """Return the scheduled service that started the run `service`, or else `service` itself."""
    return ServiceId(_RUN_SUFFIX.sub("", service))


def run_of(event: NodeEvent) -> str:
    """Return the run that `event` is about, or an empty string. The runs of one service sort by time."""
    return event.service if event.service is not None and _RUN_SUFFIX.search(event.service) else ""


def ends_failure(event: NodeEvent, failed_run: str, clears: frozenset[EventKind]) -> bool:
    """Return whether an event of a run ends the failure of `failed_run`.

    A later success does, and so does an operator who removes or reruns it. The schedule's own clean-up does not.
    """
    if event.kind is EventKind.ALLOCATION_COMPLETED:
        return failed_run < run_of(event)
    return event.kind in clears and event.actor not in {"", CRON_ACTOR} and failed_run <= run_of(event)
