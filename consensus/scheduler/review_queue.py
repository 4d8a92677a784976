"""Decide which services a plan has to review, and remember what the reviews found.

A service is *idle* if its last review found nothing to do. It is due again only when something that it depends on
changes, or at the time that the review named. Every other service is *restless*: it may be waiting for room, so any
change makes it due. One plan reviews a limited number, so that the leader is never silent for long.
"""

from collections.abc import Collection, Iterator

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.data_controllers import controller_of
from consensus.scheduler.placement.service_groups import may_have_groups
from consensus.scheduler.serving_revision import serving_revision
from consensus.state.records.failover import FailoverGroup
from consensus.state.records.services import ServiceRecord
from consensus.state.tables.tracked import ChangeReader, TrackedTable
from orca.model.ids import NodeId, ProjectName, ServiceId, service_id, split_service_id
from orca.model.units import WallMs


class ReviewQueue:
    """Call `due` for each plan, and `begin` for each review, which then fills in the public tables."""

    def __init__(self) -> None:
        self.restless: set[ServiceId] = set()
        self.blocked: dict[ServiceId, str] = {}
        self.wakes: dict[ServiceId, WallMs] = {}
        self.repairs: dict[ServiceId, WallMs] = {}
        """Like `wakes`, but these do not hold up rebalancing."""
        self.is_cut_short = False
        """Whether the last call of `due` left some out."""
        self._due: dict[ServiceId, None] = {}
        self._records = ChangeReader[ServiceId]()
        self._replicas = ChangeReader[ServiceId]()
        self._shared_inputs: object = None
        self._failover: dict[ProjectName, FailoverGroup] = {}
        self._host_responses: dict[NodeId, WallMs] = {}

    def due(self, situation: SchedulingContext, only: Collection[str] | None, limit: int | None) -> list[ServiceRecord]:
        """Return up to `limit` services to review, in planning order, of all projects or `only` of those named."""
        services = situation.state.services
        changed = self._changed(situation)
        if changed or not self.is_cut_short:
            changed |= self.restless
            changed.update(service for service, at_ms in self.wakes.items() if at_ms <= situation.now_ms)
        for service in sorted(changed):
            if service in services:
                self._due[service] = None
            else:
                self._forget(service)

        due = [services[service] for service in self._due if only is None or services[service].spec.project in only]
        can_resume = isinstance(situation.observed.status_versions, TrackedTable)
        self.is_cut_short = can_resume and limit is not None and len(due) > limit
        if self.is_cut_short:
            # The sort is stable: among equals, those that have waited longest go first.
            due = sorted(due, key=_rank)[:limit]
        return sorted(due, key=lambda record: (_rank(record), record.id))

    def begin(self, service: ServiceId) -> None:
        """Start the review of a service, which is restless unless that finds otherwise."""
        self._forget(service)
        self.restless.add(service)

    def _forget(self, service: ServiceId) -> None:
        self.restless.discard(service)
        for table in (self._due, self.blocked, self.wakes, self.repairs):
            table.pop(service, None)

    def _changed(self, situation: SchedulingContext) -> set[ServiceId]:
        """Return the services whose last review may no longer hold."""
        state = situation.state
        services = state.service_table
        records = self._records.read(services)
        replicas = self._replicas.read(state.allocation_table.versions, situation.observed.status_versions)
        inputs_before, self._shared_inputs = self._shared_inputs, _shared_inputs(situation)
        groups_before, self._failover = self._failover, dict(state.failover)
        responses_before, self._host_responses = self._host_responses, dict(situation.observed.host_responses)
        if records is None or replicas is None or inputs_before != self._shared_inputs:
            return self.restless.union(services, self._due, self.wakes)

        changed = records | replicas
        for node in _differing_keys(responses_before, self._host_responses):
            changed.update(replica.service for replica in state.allocation_table.of_node(node).values())
        affected = services.find(_dependencies, changed)
        affected += services.of_projects(*_differing_keys(groups_before, self._failover))

        # One service's new spec can tie the others to a host.
        for project in sorted({split_service_id(service)[0] for service in records}):
            if may_have_groups(state, project):
                affected += [record for record in services.of_projects(project) if not may_idle(situation, record)]
        return changed.union(record.id for record in affected)


def may_idle(situation: SchedulingContext, record: ServiceRecord) -> bool:
    """Return whether `ReviewQueue` notices every change that concerns the service."""
    if controller_of(situation.state, record) is not None:
        return False
    specs = (revision.spec for revision in (record.current, serving_revision(record)) if revision is not None)
    return not any(situation.colocation.applies_to(spec) for spec in specs if not spec.is_job)


def _shared_inputs(situation: SchedulingContext) -> object:
    """Return what the review of any service may depend on."""
    state, observed = situation.state, situation.observed
    return (
        situation.places.fleet.version,
        situation.leads_since_ms,
        situation.switching,
        dict(situation.places.away),
        frozenset(observed.hosts_up),
        dict(observed.runtime_outages),
        state.schema,
        state.settings.rebalancing,
        state.backups,
        dict(state.restores),
        dict(state.project_copies),
    )


def _differing_keys[K, V](before: dict[K, V], after: dict[K, V]) -> list[K]:
    return [key for key in before | after if before.get(key) != after.get(key)]


def _dependencies(record: ServiceRecord) -> Iterator[ServiceId]:
    for dependency in record.spec.depends_on:
        yield service_id(record.spec.project, dependency.service)


def _rank(record: ServiceRecord) -> tuple[int, bool]:
    """Order by priority, with volume readers after the writers that they follow."""
    return -record.spec.priority, any(mount.read_only for mount in record.spec.mounts)
