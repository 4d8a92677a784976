"""Find what a deploy takes away that is hard to bring back, by comparing the specs before and after it. No I/O.

A file that lacks a line looks the same whether the user deleted it, forgot a `-f` or checked out an older commit. So
the loss itself needs consent, whatever its cause.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final, NamedTuple

from consensus.scheduler.placement.capacity import NodeTable
from consensus.scheduler.placement.feasible import check_static_fit
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.services.served_specs import served_spec
from consensus.state.queries.volumes.groups import owners
from orca.model.deploys.harm import Harm, HarmKind
from orca.model.ids import ProjectName, ServiceId, display_name
from orca.model.ingress.domains import ANY_DOMAIN, covering, pattern_of
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec
from orca.model.units import format_duration
from orca.model.volumes.storage import volumes_of, written_volumes


class _Change(NamedTuple):
    """A deployed service, and its spec after the deploy; None if it is pruned."""

    record: ServiceRecord
    after: ServiceSpec | None


class _Protection(NamedTuple):
    kind: HarmKind
    name: str
    is_on: Callable[[ServiceSpec], bool]


def _history_s(spec: ServiceSpec) -> float:
    return 0.0 if spec.failover is None else spec.failover.history.keep_s


_PROTECTIONS: Final = (
    _Protection(HarmKind.FAILOVER, "the failover", lambda spec: spec.fails_over),
    _Protection(HarmKind.FAILOVER, "the Postgres standbys", lambda spec: spec.postgres is not None),
    _Protection(HarmKind.FAILOVER, "the file standby", lambda spec: spec.standby is not None),
    _Protection(HarmKind.HISTORY, "the history", lambda spec: _history_s(spec) > 0),
    _Protection(HarmKind.HISTORY, "the backups", lambda spec: spec.backup is not None),
)


def find_harms(state: ClusterState, specs: Sequence[ServiceSpec], pruned: Collection[ServiceId]) -> tuple[Harm, ...]:
    """Return the harms of deploying `specs` and removing the `pruned` services."""
    arriving = {spec.id: spec for spec in specs if not is_run(spec)}
    changes: dict[ProjectName, list[_Change]] = {}
    for service in sorted({*arriving, *pruned}):
        record = state.services.get(service)
        if record is not None and not is_run(record.spec):
            changes.setdefault(record.spec.project, []).append(_Change(record, arriving.get(service)))

    harms: list[Harm] = []
    for project, changed in changes.items():
        before = {record.id: record.spec for record in state.service_table.of_projects(project)}
        after = {service: spec for service, spec in before.items() if service not in pruned and not is_run(spec)}
        after |= {service: spec for service, spec in arriving.items() if spec.project == project}
        harms += _ended_protections(project, changed)
        harms += _shortened_history(project, changed)
        harms += _dropped_domains(project, changed, after.values())
        harms += _unmounted_volumes(state, changed, after.values())
    return tuple(harms)


def abandoned_history(state: ClusterState, fleet: Callable[[], NodeTable], specs: Sequence[ServiceSpec]) -> list[Harm]:
    """Return the projects without standbys that `specs` drive off their node. Only their present data moves along."""
    harms: dict[ProjectName, Harm] = {}
    for spec in specs:
        group, record = state.failover.get(spec.project), state.services.get(spec.id)
        if group is None or record is None or not group.keeps_history or group.standbys:
            continue
        if group.volume_ids.isdisjoint(_mounted(spec)) or (site := fleet().by_id.get(group.owner)) is None:
            continue
        if check_static_fit(spec, site) is not None and check_static_fit(record.spec, site) is None:
            text = f"moves {spec.project} away from {site.facts.name}, which ends the history that only that node has"
            harms[spec.project] = Harm(kind=HarmKind.HISTORY, project=spec.project, text=text)
    return list(harms.values())


def _ended_protections(project: ProjectName, changes: Sequence[_Change]) -> Iterator[Harm]:
    for protection in _PROTECTIONS:
        losing = [
            display_name(record.id)
            for record, after in changes
            if after is not None and protection.is_on(record.spec) and not protection.is_on(after)
        ]
        if losing:
            yield Harm(kind=protection.kind, project=project, text=f"ends {protection.name} of {', '.join(losing)}")


def _shortened_history(project: ProjectName, changes: Sequence[_Change]) -> Iterator[Harm]:
    for record, after in changes:
        if after is not None and 0 < _history_s(after) < _history_s(record.spec):
            was, becomes = format_duration(_history_s(record.spec)), format_duration(_history_s(after))
            text = f"shortens the history of {project} from {was} to {becomes}"
            yield Harm(kind=HarmKind.HISTORY, project=project, text=text)
            return  # the services of a project share the setting


def _domains(spec: ServiceSpec | None) -> set[str]:
    return set() if spec is None else {pattern_of(route.domain) for route in spec.routes}


def _dropped_domains(
    project: ProjectName, changes: Sequence[_Change], remaining: Collection[ServiceSpec]
) -> Iterator[Harm]:
    """Yield the domains that clients reach now, and that no service of the project has afterwards."""
    served: set[str] = set()
    for record, after in changes:
        # After a failed deploy, the next attempt with the same domains needs no second consent.
        if _domains(after) != _domains(record.spec):
            served |= _domains(served_spec(record))

    kept = {domain for spec in remaining for domain in _domains(spec)}
    for domain in sorted(served):
        if kept.isdisjoint(covering(domain)):
            what = f"{project} at every domain and address" if domain == ANY_DOMAIN else domain
            yield Harm(kind=HarmKind.DOMAIN, project=project, text=f"stops serving {what}")


def _mounted(spec: ServiceSpec | None) -> set[str]:
    return set() if spec is None else {volume.id for volume in volumes_of(spec)}


def _unmounted_volumes(
    state: ClusterState, changes: Sequence[_Change], remaining: Collection[ServiceSpec]
) -> Iterator[Harm]:
    """Yield the volumes that a service has written to and loses, unless another service takes them over."""
    in_use: set[str] = set()
    taken_over: set[str] = set()
    for spec in remaining:
        record = state.services.get(spec.id)
        in_use |= _mounted(spec)
        taken_over |= _mounted(spec) - _mounted(None if record is None else record.spec)

    for record, after in changes:
        # A pruned service misses nothing. One that goes on would write to its container instead.
        kept = in_use if after is None else _mounted(after) | taken_over
        for volume in written_volumes(record.spec):
            has_data = volume.mount.shared or owners(state.volumes.get(volume.id))
            if has_data and volume.id not in kept:
                text = f"unmounts volume {volume.label}, which has the data of {display_name(record.id)}"
                yield Harm(kind=HarmKind.VOLUME, project=record.spec.project, text=f"{text} at {volume.mount.target}")
