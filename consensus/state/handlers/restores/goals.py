"""Give the services of a restored project the revisions that belong to its data."""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import SpecEntry
from consensus.state.commands.base import Change
from consensus.state.handlers.deploys.kept_protection import with_present_adaptations
from consensus.state.handlers.deploys.releases import stamp_revisions
from consensus.state.handlers.deploys.rollbacks import restore_revision, without_contested_routes
from consensus.state.handlers.deploys.scaling import as_scaled
from consensus.state.handlers.deploys.spec_checks import check_relayed_ports, check_routes, check_secrets, check_writers
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.queries.restores.former_services import KeptRevision, find_revision
from consensus.state.queries.secrets.pins import Pins, pins_of, present_pins, replica_pins
from consensus.state.queries.services.releases import next_release, services_of
from consensus.state.records.restores import ServiceGoal
from consensus.state.records.services import ReleaseRecord, RevisionRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import ServiceId, display_name
from orca.model.spec.service import ServiceSpec


def revisions_for_goals(state: ClusterState, goals: Mapping[ServiceId, ServiceGoal]) -> list[RevisionRecord]:
    """Return what has to be deployed again to reach `goals`. This may reject them, but changes nothing.

    The present protection of the data stays. So does a database whose replication differs, because that is a part of
    its containers. A volume that the earlier code does not mount stays on its node.
    """
    staying = {service: goal for service, goal in goals.items() if not goal.is_removed}
    restored = []
    for service, goal in staying.items():
        if (revision := _revision_for(state, service, goal)) is not None:
            restored.append(revision)

    returning = {revision.spec.id for revision in restored}
    idle = [state.services[name] for name, goal in staying.items() if not goal.is_running and name not in returning]
    restored += without_contested_routes(idle, restored)
    if restored:
        _check(state, restored, leaving=[service for service in goals if service not in staying])
    return restored


def _revision_for(state: ClusterState, service: ServiceId, goal: ServiceGoal) -> RevisionRecord | None:
    """Return the revision that takes `service` to `goal`, or None if it keeps the present one."""
    kept = find_revision(state, service, goal.revision)
    if kept is None:
        raise CommandRejected("not_found", f"revision {goal.revision} of {display_name(service)} is no longer kept")
    earlier = replace(kept.revision, secrets=_pins_for(state, kept, goal))
    record = state.services.get(service)
    if record is None:
        spec = replace(earlier.spec, updates=None)  # only a deploy may turn it on
        return replace(earlier, spec=_with_project_failover(state, spec))

    present = record.spec
    spec = replace(earlier.spec, failover=present.failover, standby=present.standby, backup=present.backup)
    earlier = with_present_adaptations(state, record, replace(earlier, spec=spec))
    spec = earlier.spec
    is_present = (as_scaled(record, spec), earlier.template) == (present, record.current.template)
    if is_present and goal.has_earlier_secrets:
        is_present = replica_pins(spec, earlier.secrets) == replica_pins(spec, pins_of(state, record.current))
    if is_present or (spec.postgres is None) != (present.postgres is None):
        return None
    return replace(earlier, spec=replace(spec, postgres=present.postgres))


def _pins_for(state: ClusterState, kept: KeptRevision, goal: ServiceGoal) -> Pins:
    pins = pins_of(state, kept.revision)
    if goal.has_earlier_secrets:
        return pins | kept.revision.rotated_secrets
    if kept.former is not None:  # it has missed what `orca secrets set` has replaced since its removal
        present = present_pins(state, kept.revision.spec)
        pins |= {name: pin for name, pin in present.items() if not state.secrets[pin.secret].is_deployed}
    return pins


def _with_project_failover(state: ClusterState, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec of a removed service with the project's present setting, since a project has only one."""
    others = services_of(state, spec.project)
    if spec.failover is None or not others:
        return spec
    settings = (record.spec.failover for record in others if record.spec.failover is not None)
    return replace(spec, failover=next(settings, spec.failover))


def _check(state: ClusterState, revisions: Sequence[RevisionRecord], leaving: list[ServiceId]) -> None:
    specs = [revision.spec for revision in revisions]
    check_routes(state, tuple(SpecEntry(spec=one.spec, template=one.template) for one in revisions), leaving)
    for spec in specs:
        check_secrets(state, spec)
    check_relayed_ports(state, specs, leaving)

    # The project's own writers are all stopped, and those that start again have shared their files before.
    own = [record.id for record in services_of(state, specs[0].project)]
    check_writers(state, specs, own if state.schema >= SchemaChange.FORMER_SERVICES else [])


def return_stopped(state: ClusterState, revisions: Sequence[RevisionRecord], command: Change) -> None:
    """Make `revisions` of one project current, as a release of their own. Their services stay stopped.

    They have no base, because nothing may fall back to the code that the restore has left.
    """
    if not revisions:
        return
    project = revisions[0].spec.project
    number = next_release(state, project)
    for revision in revisions:
        service = revision.spec.id
        kept = None if service in state.services else find_revision(state, service, revision.revision)
        restore_revision(state, revision, command, is_stopped=True)

        record = state.services[service]
        record = replace(record, is_stopped=True, rollout=replace(record.rollout, base=None))
        if kept is not None and kept.former is not None:
            home = kept.former.home if kept.former.home in state.nodes else None
            record = replace(record, approved=kept.former.approved, home=home)
        state.services[service] = record
    stamp_revisions(state, [revision.spec.id for revision in revisions], number, {})
    state.releases[project] = ReleaseRecord(number=number)
