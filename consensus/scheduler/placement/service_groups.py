"""Find the services of a project that work only if they run on the same host.

One service *offers* something local to its host: files that it writes, a socket, its namespaces, a static address.
Every service that *needs* it joins its group, and groups are transitive.
"""

from collections.abc import Iterable, Iterator

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.host_ties import is_single
from consensus.state.records.services import ServiceRecord
from consensus.state.tables.tracked import ChangeReader
from orca.model.ids import ProjectName, ServiceId, split_service_id
from orca.model.spec.connectivity import definition_of, network_of
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import MountKind, MountSpec, ServiceSpec
from orca.model.volumes.storage import is_system_path

type Group = tuple[ServiceSpec, ...]
type _Resource = tuple[str, str]


def find_groups(specs: Iterable[ServiceSpec]) -> dict[ServiceId, Group]:
    """Return the group of each service in one project that is not alone."""
    by_id = {one.id: one for one in specs if not one.is_global and not one.placement.apart_from}
    if not any(map(_may_link, by_id.values())):
        return {}

    offers = {name: set(_offers(spec)) for name, spec in by_id.items()}
    needs = {name: set(_needs(spec)) for name, spec in by_id.items()}
    linking = {one for each in offers.values() for one in each} & {one for each in needs.values() for one in each}
    users: dict[_Resource, list[ServiceId]] = {}
    for name in by_id:
        for resource in sorted((offers[name] | needs[name]) & linking):
            users.setdefault(resource, []).append(name)
    groups: dict[ServiceId, Group] = {}
    for first in by_id:
        members: set[ServiceId] = set()
        waiting = [first]
        while waiting:
            if (name := waiting.pop()) not in members:
                members.add(name)
                waiting += [other for resource in offers[name] | needs[name] for other in users.pop(resource, ())]
        if len(members) > 1:
            groups |= dict.fromkeys(sorted(members), tuple(by_id[name] for name in sorted(members)))
    return groups


def _offers(spec: ServiceSpec) -> Iterator[_Resource]:
    if is_single(spec):
        yield "service", spec.name
    for name, one in network_of(spec).attachments.items():
        if (one.ipv4_address or one.ipv6_address) and definition_of(spec, name).driver in {"", "bridge"}:
            yield "network", name
    for mount in filter(_is_local, spec.mounts):
        if mount.read_only or not (mount.is_data or is_single(spec)):
            continue
        path = _path(mount)
        if mount.kind is MountKind.VOLUME:
            yield "volume", mount.source
        elif not is_system_path(path) or (path.startswith("/run/") and not path.endswith((".sock", ".socket"))):
            yield "path", path
            yield from (("below", one) for one in _parents(path))


def _needs(spec: ServiceSpec) -> Iterator[_Resource]:
    yield from (("service", one) for one in spec.placement.beside)
    yield from (("network", one) for one in spec.networks)
    for mount in filter(_is_local, spec.mounts):
        if mount.kind is MountKind.VOLUME:
            yield "volume", mount.source
        else:
            yield "below", _path(mount)
            yield from (("path", one) for one in (_path(mount), *_parents(_path(mount))))


def _is_local(mount: MountSpec) -> bool:
    return mount.kind is not MountKind.TMPFS and mount.content is None and not mount.shared


def _path(mount: MountSpec) -> str:
    return mount.source.removeprefix("/var") if mount.source.startswith("/var/run/") else mount.source


def _parents(path: str) -> list[str]:
    return [path[:end] for end, character in enumerate(path) if character == "/" and end]


def may_have_groups(state: ClusterState, project: ProjectName) -> bool:
    """Return whether some revision in `project` could tie two of its services to one host."""
    return bool(state.service_table.find(_linked_project, (project,)))


def _linked_project(record: ServiceRecord) -> Iterator[ProjectName]:
    if any(_may_link(revision.spec) for revision in record.revisions):
        yield record.spec.project


def _may_link(spec: ServiceSpec) -> bool:
    """Return whether `spec` has something of which every group needs at least one."""
    return bool(spec.mounts or spec.placement.beside or network_of(spec).attachments)


class ServiceGroups:
    """The groups of the deployed services, found on demand and cached until a spec of their project changes."""

    def __init__(self) -> None:
        self._state = ClusterState()
        self._changes = ChangeReader[ServiceId]()
        self._specs: dict[ProjectName, dict[ServiceId, ServiceSpec]] = {}
        self._groups: dict[ProjectName, dict[ServiceId, Group]] = {}

    def refresh(self, state: ClusterState) -> None:
        """Update from the deployed services."""
        self._state = state
        changed = self._changes.read(state.services)
        if changed is None:
            self._specs.clear()
            self._groups.clear()
            return

        for service in sorted(changed):
            project, _ = split_service_id(service)
            record = state.services.get(service)
            spec = None if record is None or is_run(record.spec) else record.spec
            if project in self._specs and self._specs[project].get(service) is not spec:
                del self._specs[project], self._groups[project]

    def of(self, spec: ServiceSpec) -> Group:
        """Return the group of `spec`, which includes it. A run or an old revision follows a group, but links none."""
        project = spec.project
        if project not in self._specs:
            if not (_may_link(spec) or may_have_groups(self._state, project)):
                return (spec,)
            records = self._state.service_table.of_projects(project)
            self._specs[project] = {record.id: record.spec for record in records if not is_run(record.spec)}
            self._groups[project] = find_groups(self._specs[project].values())

        deployed = self._specs[project]
        groups = self._groups[project] if deployed.get(spec.id) is spec else find_groups((*deployed.values(), spec))
        return groups.get(spec.id, (spec,))
