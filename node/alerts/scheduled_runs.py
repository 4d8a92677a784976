"""Relate the events of a run to its scheduled service. No I/O.

The schedule's own runs are recognized by name. The results of any other run of the usual command name the service as
their `subject`.
"""

import re
from typing import Final

from orca.model.alerts.views import AlertView
from orca.model.events import EventKind, NodeEvent
from orca.model.ids import ServiceId
from orca.model.services.run_names import owner_of
from orca.model.spec.job_derivation import CRON_ACTOR

_SCHEDULED: Final = re.compile(r"-2\d{11}(?:\d\d-[0-9a-f]{6})?$")
_MANUAL: Final = re.compile(r"-run-[0-9a-f]{6}$")


def schedule_of(event: NodeEvent) -> ServiceId | None:
    """Return the scheduled service if `event` is about one of its runs."""
    service = event.service or ""
    if _MANUAL.search(service):
        # Nothing says any more which command a removed run had.
        return ServiceId(_MANUAL.sub("", service)) if event.subject or event.kind is EventKind.SERVICE_REMOVED else None
    return ServiceId(_SCHEDULED.sub("", service)) if _SCHEDULED.search(service) else None


def is_about_run(alert: AlertView) -> bool:
    """Return whether the alert is that of a scheduled service. Its `service` is then the last run that failed."""
    if alert.service is None or owner_of(alert.service) == alert.service:
        return False
    return alert.id.endswith(f":{owner_of(alert.service)}")


def ends_failure(event: NodeEvent, failed_run: str, clears: frozenset[EventKind]) -> bool:
    """Return whether an event of a run ends the failure of `failed_run`.

    The success of another run does, and so does an operator who removes the run. The schedule's clean-up does not.
    Every node records the end of a rollout, so a success stays known when the node that ran it is down.
    """
    is_recorded_success = event.kind is EventKind.ROLLOUT_COMPLETED and event.exit_code == 0
    if is_recorded_success or event.kind is EventKind.ALLOCATION_COMPLETED:
        return failed_run != event.service
    return event.kind in clears and event.actor not in {"", CRON_ACTOR} and failed_run == event.service
