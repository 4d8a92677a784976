"""Decide which volumes of a project belong in its pool, and what keeps others out of it."""

import re
from collections.abc import Collection, Iterator, Sequence
from typing import Final, NamedTuple

from consensus.scheduler.placement.volumes import volume_bounds
from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.lookup import replicating_service
from consensus.state.queries.volume_transfers import active_moves, file_standbys_of
from consensus.state.queries.volumes.groups import allocations_using, is_inside, owners, reference
from consensus.state.queries.volumes.links import move_conflict
from consensus.state.queries.volumes.locations import slots_of
from consensus.state.records.failover import FailoverGroup
from consensus.state.records.volume_transfers import VolumeRef
from consensus.state.tables.services import asks_for_failover
from orca.model.failover.settings import FailoverSpec
from orca.model.ids import NodeId, ProjectName
from orca.model.replicas.replication import replicates_itself
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.volumes.storage import Volume, VolumeKind, local_volumes

_HOST_DIRECTORY: Final = re.compile(
    r"/(bin|boot|etc|home(/[^/]+)?|lib(64)?|media|mnt|opt|root|sbin|srv|tmp|usr(/local)?(/(bin|etc|lib|sbin|share))?)"
    r"|/var(/(cache|lib|log|spool|tmp))?|/var/lib/(docker|containerd)(/(?!volumes/).*|/volumes)?"
    r"|/(boot|etc/(ssh|systemd|sudoers\.d|docker|orca))(/.*)?|.*/\.ssh(/.*)?"
)
"""Programs outside any container depend on these, so they must not be replaced by another host's."""


class VolumeUse(NamedTuple):
    """Replica `slot` of `spec` mounts `volume`."""

    spec: ServiceSpec
    slot: int
    volume: Volume


class FailoverProject:
    """The services of one project, without its runs. `wanted` has the volumes that they ask to fail over."""

    def __init__(self, state: ClusterState, specs: Sequence[ServiceSpec]) -> None:
        self._state, self.specs = state, specs
        self.uses: dict[str, list[VolumeUse]] = {}
        for use in _uses(specs):
            self.uses.setdefault(use.volume.id, []).append(use)
        asked = {name for name, uses in self.uses.items() if any(map(_asks_for_failover, uses))}
        asked.update(self._read_only_binds_inside(sorted(asked)))
        self.wanted = {
            name: reference(state.volumes[name]) if name in state.volumes else _new_reference(uses[0].volume)
            for name, uses in sorted(self.uses.items())
            if name in asked and replicating_service(state, (name,)) is None
        }

    def _read_only_binds_inside(self, volumes: Sequence[str]) -> Iterator[str]:
        """Yield binds such as `./nginx.conf:ro` beside `.:/app`. Their users must follow `volumes` to a new owner."""
        outer_paths = {name: path for name in volumes if (path := self.uses[name][0].volume.path)}
        for name, uses in self.uses.items():
            outer = [other for other, path in outer_paths.items() if is_inside(uses[0].volume.path, path)]
            if name in outer_paths or not outer or all(use.spec.failover is None for use in uses):
                continue

            # Release 0.3.0 left these out. Adding one stops its replicas, which an upgrade must not do.
            group = self._state.failover.get(uses[0].spec.project)
            is_left_out = group is not None and name not in group.claimed_ids and not group.volume_ids.isdisjoint(outer)
            if group is None or not is_left_out or not allocations_using(self._state, group.owner, (name,)):
                yield name

    @property
    def settings(self) -> FailoverSpec | None:
        """The setting, which all services that have one share."""
        return next((spec.failover for spec in self.specs if spec.failover is not None), None)

    def is_wasm(self, volume: str) -> bool:
        """Return whether `volume` is a named volume of Wasm services."""
        return any(use.spec.runtime is RuntimeKind.WASM and not use.volume.path for use in self.uses.get(volume, ()))

    def obstacle(self, volume: VolumeRef, pooled: Sequence[VolumeRef] = ()) -> str:
        """Return why a wanted volume can be in no pool, next to those that are `pooled`; empty if it can."""
        return _mount_obstacle(volume, self.uses[volume.id]) or self._data_obstacle(volume, pooled)

    def _data_obstacle(self, volume: VolumeRef, pooled: Sequence[VolumeRef]) -> str:
        state, record = self._state, self._state.volumes.get(volume.id)
        nodes = owners(record)
        if len(nodes) > 1:
            return "its replicas have separate copies on several nodes"
        if record is not None and record.lost:
            return "its data is lost"
        if file_standbys_of(state, (volume.id,)):
            return f"it has a file standby; remove that with `orca volume standby {volume.id} --off`"
        if inner := [
            other.path for other in pooled if is_inside(other.path, volume.path) and other.path != volume.path
        ]:
            return f"it contains {inner[0]}, which is in the pool already; turn the setting off, and then on again"
        return move_conflict(state, (volume.id,), nodes[0]) if nodes else ""

    def candidates(self, pooled: Sequence[VolumeRef] = ()) -> list[VolumeRef]:
        """Return the wanted volumes that are not `pooled` yet, and could be."""
        present = {volume.id for volume in pooled}
        return [one for one in self.wanted.values() if one.id not in present and not self.obstacle(one, pooled)]

    def is_at(self, volume: str, node: NodeId) -> bool:
        """Return whether the data of `volume` and of its replicas is on `node`, or may be created there."""
        record = self._state.volumes.get(volume)
        if active_moves(self._state, (volume,)) or any(other != node for other in owners(record)):
            return False
        first = (use for use in self.uses[volume] if use.slot == 0 or use.volume.kind is VolumeKind.IMAGE)
        bounds = (volume_bounds(self._state, use.spec, use.slot) for use in first)
        return all(allowed is None or node in allowed.nodes for allowed in bounds)

    def standby_with_data(self, group: FailoverGroup) -> NodeId | None:
        """Return the standby that has all wanted volumes, if the group has only history and so can follow them.

        That happens when the group changes its owner while the project's failover is turned off.
        """
        if group.claimed_ids or not (volumes := self.candidates()):
            return None
        if all(self.is_at(volume.id, group.owner) for volume in volumes):
            return None
        holding = (node for node in group.synchronous if all(self.is_at(volume.id, node) for volume in volumes))
        return next(holding, None)

    def unwanted(self, group: FailoverGroup) -> list[VolumeRef]:
        """Return the volumes that leave the pool. One that no service mounts stays, unless failover is turned off.

        That is also so once the project is removed, and only paths and volumes that Orca did not create are left,
        or the removal has asked for plain volumes.
        """
        is_off = self.settings is None and (
            bool(self.specs) or group.is_emptying or all(one.path or one.engine_name for one in group.volumes)
        )
        leaving = [
            volume
            for volume in group.volumes
            if volume.id not in self.wanted
            if is_off or volume.id in self.uses or volume.id not in self._state.volumes
        ]
        staying = [volume for volume in group.volumes if volume not in leaving]
        leaving = [volume for volume in leaving if not any(is_inside(volume.path, other.path) for other in staying)]
        return [*leaving, *(one for one in staying if any(is_inside(one.path, other.path) for other in leaving))]

    def users(self, volumes: Collection[str]) -> list[ServiceSpec]:
        """Return the services that mount one of `volumes`."""
        return list({use.spec.id: use.spec for name in sorted(volumes) for use in self.uses.get(name, ())}.values())


def failover_projects(state: ClusterState, only: Collection[str] | None = None) -> dict[ProjectName, FailoverProject]:
    """Return the projects that ask for failover, or still have a group: all, or `only` those named."""
    asking = {record.spec.project for record in state.service_table.where(asks_for_failover)}
    names = sorted(asking | state.failover.keys())
    specs: dict[ProjectName, list[ServiceSpec]] = {name: [] for name in names if only is None or name in only}
    for record in sorted(state.service_table.of_projects(*specs), key=lambda record: record.id):
        if not is_run(record.spec):
            specs[record.spec.project].append(record.spec)
    return {name: FailoverProject(state, found) for name, found in specs.items()}


def gathering_moves(state: ClusterState) -> Iterator[tuple[str, NodeId]]:
    """Yield the volumes that have to move to the owner of their project before they can enter its pool."""
    for name, project in failover_projects(state).items():
        group = state.failover.get(name)
        if group is None or project.standby_with_data(group) is not None:
            continue
        for volume in project.candidates(group.volumes):
            nodes = owners(state.volumes.get(volume.id))
            if nodes and nodes != [group.owner] and not active_moves(state, (volume.id,)):
                yield volume.id, group.owner


def _uses(specs: Sequence[ServiceSpec]) -> Iterator[VolumeUse]:
    for spec in specs:
        for slot in slots_of(spec):
            yield from (VolumeUse(spec, slot, volume) for volume in local_volumes(spec, slot))


def _asks_for_failover(use: VolumeUse) -> bool:
    return use.spec.failover is not None and not use.volume.mount.read_only and not replicates_itself(use.spec)


def _mount_obstacle(volume: VolumeRef, uses: Sequence[VolumeUse]) -> str:
    if any(
        options and (options.driver or options.driver_options) for options in (use.volume.mount.options for use in uses)
    ):
        return "it has a driver or driver options"
    if _HOST_DIRECTORY.fullmatch(volume.path.rstrip("/")):
        return "it belongs to the host; mount a directory inside it, or mark the mount `x-orca-data: false`"
    if shared := [use.spec.name for use in uses if use.spec.is_global]:
        return f"the global service {shared[0]} has a volume of that name on every node"
    if not volume.path and len({use.spec.runtime for use in uses}) > 1:
        return "containers and Wasm services each have their own volume of that name"
    return ""


def _new_reference(volume: Volume) -> VolumeRef:
    return VolumeRef(id=volume.id, path=volume.path)
