"""Choose nodes for the bind mounts of a deploy, and check what it does to existing data. Never blocks."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from consensus.scheduler.placement.capacity import NodeTable
from consensus.scheduler.placement.feasible import check_node, check_static_fit
from consensus.scheduler.placement.service_groups import Group, find_groups
from consensus.state.cluster import ClusterState
from consensus.state.commands import Reservation
from consensus.state.queries.services.host_ties import home_of
from consensus.state.queries.volumes.groups import is_inside
from consensus.state.queries.volumes.locations import data_nodes, describe_losses
from consensus.state.queries.volumes.sharing import Sharing, sharing_of
from node.app_data.volumes.bind_path_inspection import Findings
from node.app_data.volumes.mount_changes import (
    check_replacements,
    check_unpinning,
    disposed_volumes,
    previous_volumes,
    without_false_sharing,
)
from node.app_data.volumes.scaling_checks import review_scaling
from node.runtime.bind_source_inspection import PathInfo, PathKind
from orca.errors import ConflictError
from orca.model.deploys.harm import Harm
from orca.model.ids import NodeId, display_name
from orca.model.replicas.allocation import DesiredStatus
from orca.model.sources.bundle_labels import unwritten_mounts
from orca.model.sources.directories import Seed
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import MountKind, MountSpec, ServiceSpec, template_of
from orca.model.volumes.storage import (
    Volume,
    local_volumes,
    needs_exclusive_data,
    pinned_volumes,
    volumes_of,
    without_overlap,
    written_volumes,
)


class StoragePlan(msgspec.Struct, frozen=True, kw_only=True):
    """The specs to store, the reservations to commit first, and warnings for the user.

    `missing` describes external volumes that do not exist, which fails a deploy but not a plan. `seeds` are those of
    the directories that the deploy creates. `harms` need the user's consent.
    """

    specs: tuple[ServiceSpec, ...]
    reservations: tuple[Reservation, ...] = ()
    warnings: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    harms: tuple[Harm, ...] = ()
    findings: Findings = {}
    seeds: Mapping[str, Seed] = {}


def bind_paths(specs: Iterable[ServiceSpec]) -> list[str]:
    """Return the host paths that `plan_storage` needs findings for."""
    return sorted({one.path for spec in specs for one in volumes_of(spec) if one.path and one.mount.is_data})


def plan_storage(
    state: ClusterState,
    fleet: NodeTable,
    specs: Sequence[ServiceSpec],
    findings: Findings,
    here: NodeId,
    seeded: Collection[str] = (),
) -> StoragePlan:
    """Plan a deploy that node `here` received. Raises ConflictError if it would cut a service off from its data.

    The paths in `seeded` are about to get the client's files.
    """
    corrected = [without_false_sharing(state, _normalize(spec, findings)) for spec in specs]
    specs = tuple(spec for spec, _ in corrected)
    binds = _BindPlacement(state, fleet, findings, here, seeded)
    after: dict[str, list[ServiceSpec]] = {spec.project: [] for spec in specs}
    deployed = [record.spec for record in state.service_table.of_projects(*after) if not is_run(record.spec)]
    for spec in (*deployed, *specs):
        after[spec.project].append(spec)
    groups = {project: find_groups(members) for project, members in after.items()}

    for spec in sorted(specs, key=lambda one: not pinned_volumes(one)):  # writers choose first
        _check_placement(state, fleet, spec)
        binds.place(spec, groups[spec.project].get(spec.id, (spec,)))
        check_unpinning(state, spec, findings, [site.id for site in fleet.sites if not check_static_fit(spec, site)])
        check_replacements(state, spec, findings, binds.chosen)
    warnings = [*binds.warnings, *(text for spec in specs for text in _warnings(state, spec))]
    warnings += [text for _, corrections in corrected for text in corrections]
    return StoragePlan(specs=specs, reservations=binds.changes(), warnings=tuple(dict.fromkeys(warnings)))


def _normalize(spec: ServiceSpec, findings: Findings) -> ServiceSpec:
    """Mark sockets, devices and the host's own config files as not being data."""

    def classify(mount: MountSpec) -> MountSpec:
        kinds = {found[mount.source].kind for found in findings.values() if mount.source in found} - {PathKind.MISSING}
        is_host_config = kinds == {PathKind.FILE} and mount.source.count("/") == 2 and mount.source.startswith("/etc/")
        if mount.kind is MountKind.BIND and not mount.read_only and (kinds == {PathKind.SPECIAL} or is_host_config):
            return replace(mount, is_data=False, must_exist=True)
        return mount

    spec = replace(spec, mounts=tuple(map(classify, spec.mounts)))
    return spec if written_volumes(spec) or unwritten_mounts(spec) else without_overlap(spec)


def _check_placement(state: ClusterState, fleet: NodeTable, spec: ServiceSpec) -> None:
    """Reject an update that would stop a replica whose replacement may not run where the data is."""
    for one in state.allocations_of(spec.id):
        site = fleet.by_id.get(one.node)
        if site is None or spec.is_global or one.slot >= spec.replicas or one.desired is not DesiredStatus.RUNNING:
            continue
        kept = [
            volume for volume in pinned_volumes(spec, one.slot) if one.node in data_nodes(state, spec, one.slot, volume)
        ]
        if kept and (refused := check_static_fit(spec, site)) and template_of(spec) != template_of(state.spec_of(one)):
            raise ConflictError(
                f"{display_name(spec.id)} has volume {kept[0].label} on {site.facts.name}, which {refused.reason}; "
                "nothing was changed",
                hint=f"let the service run on that node, or first run `orca volume move {kept[0].id} --to NODE`",
            )


def _warnings(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    name, record = display_name(spec.id), state.services.get(spec.id)
    if lost := describe_losses(state, spec):
        yield f"{name} cannot start: {lost}"
    if is_run(spec):
        return
    if written_volumes(spec) and not needs_exclusive_data(spec):
        yield f"{name} is set to start new replicas before old ones stop, so both write to its data concurrently"
    shipped = {one.target for one in spec.mounts if one.content}
    for target, old in previous_volumes(state, spec).items():
        if target not in shipped:
            yield f"{name} no longer mounts volume {old.label} at {target}; that data is kept, but not copied"
    for volume in disposed_volumes(state, spec):
        yield f"volume {volume.label} no longer counts as data: {name} may start on another node, where it is empty"
    yield from review_scaling(state, spec, 1 if record is None else _replicas_max(record.spec), _replicas_max(spec))


def _replicas_max(spec: ServiceSpec) -> int:
    return spec.replicas if spec.scale is None else spec.scale.copies_max


class _BindPlacement:
    """Assigns each bind mount to the nodes that have its files, or to one node that creates it."""

    def __init__(
        self, state: ClusterState, fleet: NodeTable, findings: Findings, here: NodeId, seeded: Collection[str]
    ) -> None:
        self._seeded = seeded
        self._state = state
        self._fleet = fleet
        self._findings = findings
        self._here = here
        self.chosen: dict[str, Reservation] = {}
        self._nodes_by_path: dict[str, set[NodeId]] = {}
        self.warnings: list[str] = []

    def changes(self) -> tuple[Reservation, ...]:
        """Return the reservations that differ from the state."""
        return tuple(one for one in self.chosen.values() if set(one.nodes) != self._reserved(one.volume))

    def _reserved(self, volume: str) -> set[NodeId]:
        record = self._state.volumes.get(volume)
        return set() if record is None else {one.node for one in record.locations}

    def place(self, spec: ServiceSpec, group: Group) -> None:
        """Choose nodes for the new binds of `spec`, together with its other volumes and `group` where possible."""
        volumes = local_volumes(spec)
        if not any(one.path for one in volumes):
            return
        allowed = self._feasible(spec)
        wishes = list(self._group_nodes(group)) if len(group) > 1 else []
        if not any(self._populated(one) for one in volumes if one.path):  # else the deploy's node has the right files
            wishes += [[home] for one in group if (home := home_of(self._state, one))]
            wishes += [list(self._fleet.replica_counts(one.id)) for one in group if one.id != spec.id]
        allowed.sort(key=lambda node: [node not in nodes for nodes in wishes])
        for volume in sorted(volumes, key=lambda one: (not self._has_homes(one), not self._populated(one))):
            nodes: Sequence[NodeId] = ()
            if self._has_homes(volume):
                nodes = sorted(data_nodes(self._state, spec, 0, volume))
                self._check_still_there(volume, nodes)
            elif volume.path:
                if volume.id not in self.chosen or not self.chosen[volume.id].nodes:
                    chosen = tuple(self._choose(spec, volume, allowed))
                    self.chosen[volume.id] = Reservation(volume=volume.id, path=volume.path, nodes=chosen)
                    self._nodes_by_path.setdefault(volume.path, set()).update(chosen)
                nodes = self.chosen[volume.id].nodes
            allowed = [node for node in allowed if node in nodes] or allowed

    def _group_nodes(self, group: Group) -> Iterator[Sequence[NodeId]]:
        """Yield the nodes that the members of a group need, the strongest claim first."""
        volumes = [(spec, volume) for spec in group for volume in local_volumes(spec)]
        yield from (sorted(data_nodes(self._state, spec, 0, one)) for spec, one in volumes if self._has_homes(one))
        yield [site.id for site in self._fleet.sites if not any(check_static_fit(spec, site) for spec in group)]
        yield from (self.chosen[one.id].nodes for _, one in volumes if one.id in self.chosen)
        yield from (self._populated(one) for _, one in volumes if one.path)
        yield from ([node for node in self._findings if self._info(node, one).exists] for _, one in volumes)

    def _feasible(self, spec: ServiceSpec) -> list[NodeId]:
        """Return the nodes that may run `spec`, best first: those with capacity, then the deploy's node."""
        running = self._fleet.replica_counts(spec.id)
        ranked = sorted(
            (
                site.id not in running and check_node(spec, site, self._fleet.usage(site.id)) is not None,
                site.id != self._here,
                site.id,
            )
            for site in self._fleet.sites
            if check_static_fit(spec, site) is None
        )
        return [node for *_, node in ranked]

    def _choose(self, spec: ServiceSpec, volume: Volume, allowed: list[NodeId]) -> list[NodeId]:
        existing = [node for node in sorted(self._findings) if self._info(node, volume).exists]
        enclosing = (volume.path[:end] for end, character in enumerate(volume.path) if character == "/")
        if not existing:
            beside = {node for path in enclosing for node in self._nodes_by_path.get(path, ())}
            allowed = [node for node in allowed if node in beside] or allowed
            return self._create(spec, volume, allowed)
        populated = self._populated(volume)
        nodes = [one for one in allowed if one in populated] or [one for one in allowed if one in existing] or existing
        if volume.mount.read_only:
            is_everywhere = len(populated or existing) == len(self._findings)
            return [] if is_everywhere and not self._reserved(volume.id) else sorted({*nodes, *populated})
        if spec.is_global:
            return existing
        if spec.replicas <= 1 or sharing_of(self._state, spec, volume) is not Sharing.SEPARATE:
            nodes = nodes[:1]
        if others := [node for node in populated if node not in nodes]:
            self.warnings.append(
                f"{display_name(spec.id)} uses {volume.path} on {self._names(nodes)}, not the files at that path on "
                f"{self._names(others)}; only if they all mount one network file system, declare the mount shared"
            )
        return nodes

    def _create(self, spec: ServiceSpec, volume: Volume, allowed: list[NodeId]) -> list[NodeId]:
        if any(is_inside(volume.path, path) for path in self._seeded):
            is_separate = spec.placement.copies_per_node_max == 1
            return allowed if spec.is_global else allowed[: max(1, spec.replicas) if is_separate else 1]
        if volume.mount.must_exist or not allowed:
            return [] if volume.mount.read_only else allowed[:1]
        name, target = display_name(spec.id), volume.mount.target
        record = self._state.services.get(spec.id)
        replaced = [
            one.source for one in (record.spec.mounts if record else ()) if one.content and one.target == target
        ]
        if replaced:
            raise ConflictError(
                f"{name} has {replaced[0]} at {target}, and this deploy would replace it with {volume.path}, "
                "which does not exist; nothing was changed",
                hint=f"correct the path, or put the files at {volume.path} first",
            )
        nodes = allowed if spec.is_global else allowed[:1]
        text = f"{volume.path} does not exist; it will be created as an empty directory on {self._names(nodes)}"
        if silent := sorted(self._state.nodes.keys() - self._findings.keys()):
            text += f" ({self._names(silent)} did not respond and may have it)"
        self.warnings.append(text)
        return nodes

    def _check_still_there(self, volume: Volume, nodes: Iterable[NodeId]) -> None:
        for node in nodes:
            if volume.path and node in self._findings and not self._info(node, volume).exists:
                location = self._state.volumes[volume.id].location(node)
                is_expected = location is None or location.fingerprint
                outcome = "no replica starts without it" if is_expected else "it will be created empty"
                self.warnings.append(f"{volume.path} no longer exists on {self._names([node])}; {outcome}")

    def _has_homes(self, volume: Volume) -> bool:
        record = self._state.volumes.get(volume.id)
        return record is not None and bool(record.homes or (record.locations and not volume.path))

    def _populated(self, volume: Volume) -> list[NodeId]:
        return [node for node in sorted(self._findings) if self._info(node, volume).has_data]

    def _info(self, node: NodeId, volume: Volume) -> PathInfo:
        return self._findings[node].get(volume.path, PathInfo())

    def _names(self, nodes: Iterable[NodeId]) -> str:
        known = self._state.nodes
        return ", ".join(sorted(known[node].name if node in known else node for node in nodes))
