"""Recognize the runs of a service by their names, which outlive their specs. No I/O."""

import re
from collections.abc import Iterable
from typing import Final

from orca.model.ids import ProjectName, ServiceId
from orca.model.replicas.allocation import TERMINAL_PHASES
from orca.model.services.views import RolloutState, ServiceView

ONE_OFF_RUNS_KEPT: Final = 10
_ONE_OFF_NAME: Final = re.compile(r".*-run-[0-9a-f]{6}")
_RUN_SUFFIX: Final = re.compile(r"-(?:\d{12}|(?:\d{14}|run)-[0-9a-f]{6})$")


def owner_of(service: ServiceId) -> ServiceId:
    """Return the service of a scheduled, event-triggered or one-off run; otherwise `service` itself."""
    return ServiceId(_RUN_SUFFIX.sub("", service))


def deploy_jobs_of(service: ServiceId) -> tuple[ServiceId, ...]:
    """Return the IDs that the jobs before and after a rollout of `service` have, if it has any."""
    return ServiceId(f"{service}-before"), ServiceId(f"{service}-after")


def runs_to_prune(services: Iterable[ServiceView], project: ProjectName) -> tuple[ServiceId, ...]:
    """Return the finished one-off runs of `project` beyond the latest `ONE_OFF_RUNS_KEPT`."""
    finished = []
    for service in services:
        is_one_off = service.project == project and service.is_job and _ONE_OFF_NAME.fullmatch(service.name)
        has_exited = all(replica.phase in TERMINAL_PHASES for replica in service.allocations)
        if is_one_off and has_exited and service.rollout.state is not RolloutState.PROGRESSING:
            finished.append(service)

    finished.sort(key=lambda run: (run.updated_at_ms, run.id))
    return tuple(run.id for run in finished[:-ONE_OFF_RUNS_KEPT])
