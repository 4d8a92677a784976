"""Keep the results of finished replicas in the cluster state, so that a job does not run again after it has ended.

A status is known only to the nodes that have heard it, and an allocation is deleted with its node. A result outlasts
both. It ends when another template has rolled out, as in a restart, or when the service stops.
"""

from collections.abc import Iterable, Sequence
from typing import Protocol

from consensus.scheduler.serving_revision import serving_revision
from consensus.state.records.services import JobResult, RevisionRecord, ServiceRecord
from orca.model.ids import AllocationId
from orca.model.replicas.allocation import Allocation, AllocationStatus, DesiredStatus, Phase
from orca.model.spec.service import RestartPolicy, ServiceSpec


class Statuses(Protocol):
    """A lookup of allocation statuses."""

    def get(self, name: AllocationId, /) -> AllocationStatus | None:
        """Return the latest status, or None if it is unknown."""
        ...


def is_final(phase: Phase, spec: ServiceSpec) -> bool:
    """Return whether a replica in `phase` has exited for good, so that nothing replaces it."""
    gives_up = spec.restart.policy is not RestartPolicy.ALWAYS
    return spec.may_complete and (phase is Phase.COMPLETED or (phase is Phase.FAILED and gives_up))


def recorded_results(record: ServiceRecord) -> tuple[JobResult, ...]:
    """Return the results that still apply, one per slot."""
    if not record.results or record.spec.is_global:
        return ()
    template = record.current.template
    return tuple(one for one in record.results if one.template == template and is_final(one.phase, record.spec))[
        : record.replicas
    ]


def current_results(record: ServiceRecord, placed: Sequence[Allocation], statuses: Statuses) -> tuple[JobResult, ...]:
    """Return the results to record now, including those of a revision whose lost replicas are still replaced."""
    base = serving_revision(record)
    earlier = () if base is None else _results_of(record, base, placed, statuses)
    return (*_results_of(record, record.current, placed, statuses), *earlier)


def _results_of(
    record: ServiceRecord, revision: RevisionRecord, placed: Iterable[Allocation], statuses: Statuses
) -> tuple[JobResult, ...]:
    """Return the results of one revision. Of two in one slot, a success counts."""
    spec, template = revision.spec, revision.template
    if not spec.may_complete or spec.is_global:
        return ()
    results = {one.slot: one for one in record.results if one.template == template and is_final(one.phase, spec)}
    for one in placed:
        status, known = statuses.get(one.id), results.get(one.slot)
        if one.desired is not DesiredStatus.RUNNING or one.template != template or status is None:
            continue
        is_news = known is None or (known.phase is Phase.FAILED and status.phase is Phase.COMPLETED)
        if is_news and is_final(status.phase, spec):
            results[one.slot] = JobResult(
                allocation=one.id,
                slot=one.slot,
                template=one.template,
                phase=status.phase,
                exit_code=status.exit_code,
                at_ms=status.since_ms,
            )
    return tuple(results[slot] for slot in sorted(results))[: record.replicas]


def status_or_result(record: ServiceRecord, one: Allocation, statuses: Statuses) -> AllocationStatus | None:
    """Return an allocation's status. Its result stands in while its node has not reported any."""
    status = statuses.get(one.id)
    if record.results and (status is None or status.phase is Phase.PENDING):
        for result in record.results:
            if result.allocation == one.id and one.desired is DesiredStatus.RUNNING:
                return AllocationStatus(
                    allocation=one.id,
                    service=one.service,
                    node=one.node,
                    revision=one.revision,
                    phase=result.phase,
                    exit_code=result.exit_code,
                    since_ms=result.at_ms,
                )
    return status


def completed_elsewhere(record: ServiceRecord, placed: Iterable[Allocation]) -> int:
    """Return the number of replicas that completed and are no longer among the `placed` ones."""
    if not record.results:
        return 0
    slots = {one.slot for one in placed if one.desired is DesiredStatus.RUNNING}
    return sum(one.phase is Phase.COMPLETED and one.slot not in slots for one in recorded_results(record))
