"""Decide which services may write to the same files.

Two services share a volume only if one deploy names both. Otherwise the newcomer may be the same database under another
name. A stopped service counts, because it can start again without a deploy. Runs are exempt: they borrow the volumes of
their service on purpose.

Projects do share directories and external volumes, such as a media library. Across projects the rule therefore applies
only to what may be the same program.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.queries.volumes.groups import is_inside
from consensus.state.queries.volumes.locations import slots_of
from consensus.state.records.services import ServiceRecord
from orca.model.ids import NodeId, ServiceId, display_name
from orca.model.images.pins import image_of
from orca.model.images.references import parse_reference
from orca.model.replicas.allocation import DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ContainerImage, ServiceSpec
from orca.model.volumes.storage import Volume, image_volume_paths, written_volumes


class WrittenData(msgspec.Struct, frozen=True, kw_only=True):
    """The files that `spec` writes through `volume`.

    Volumes with a common entry in `names`, or with nested `path`s, are the same files on the same node. Empty `nodes`
    means any node.
    """

    spec: ServiceSpec
    volume: Volume
    names: frozenset[str]
    path: str
    nodes: frozenset[NodeId]

    def overlaps(self, other: WrittenData) -> bool:
        """Return whether the two may be the same files."""
        if self.volume.id == other.volume.id:
            return True
        if self.nodes and other.nodes and self.nodes.isdisjoint(other.nodes):
            return False
        return bool(self.names & other.names) or is_inside(self.path, other.path) or is_inside(other.path, self.path)


class AddedWriter(msgspec.Struct, frozen=True):
    """A service that would begin to write the files of an `existing` writer."""

    new: WrittenData
    existing: WrittenData

    @property
    def is_forbidden(self) -> bool:
        """Whether the newcomer may be the existing service under another name."""
        new, old = self.new.spec, self.existing.spec
        target = self.existing.volume.mount.target
        is_program_data = target == self.new.volume.mount.target and target in image_volume_paths(old)
        return new.project == old.project or new.name == old.name or _is_same_program(new, old) or is_program_data

    def describe(self) -> str:
        """Name both services and the volume."""
        new, old = display_name(self.new.spec.id), display_name(self.existing.spec.id)
        return f"{new} would write to volume {self.existing.volume.label}, which {old} also writes to"


def is_same_image(one: ServiceSpec, other: ServiceSpec) -> bool:
    """Return whether both run an image of the same repository."""
    images = image_of(one), image_of(other)
    return all(images) and parse_reference(images[0]).repository == parse_reference(images[1]).repository


def _is_same_program(one: ServiceSpec, other: ServiceSpec) -> bool:
    """A base image, such as `python`, runs whatever its command says."""
    first, second = one.source, other.source
    if not (isinstance(first, ContainerImage) and isinstance(second, ContainerImage) and is_same_image(one, other)):
        return False
    return (first.entrypoint, first.command) == (second.entrypoint, second.command)


def engine_name_of(state: ClusterState, volume: str) -> str:
    """Return the Docker name of a named or image volume, by its ID."""
    record = state.volumes.get(volume)
    return (record and record.engine_name) or f"orca-{volume.replace('/', '-', 1)}"


def written_data(state: ClusterState, spec: ServiceSpec, slots: Iterable[int] = ()) -> list[WrittenData]:
    """Return what the replicas in `slots` write; by default, all replicas of `spec`."""
    volumes = {one.id: one for slot in slots or slots_of(spec) or (0,) for one in written_volumes(spec, slot)}
    return [_resolve(state, spec, one) for one in volumes.values()]


def _resolve(state: ClusterState, spec: ServiceSpec, volume: Volume) -> WrittenData:
    record, options = state.volumes.get(volume.id), volume.mount.options
    locations, homes = ((), ()) if record is None else (record.locations, record.homes)
    names: set[str] = set()
    if volume.path:  # a directory keeps its fingerprint when it is renamed or reached through a link
        directories = (one for one in locations if one.fingerprint.startswith("directory:"))
        names.update(f"{one.node} {one.fingerprint.partition(' ')[0]}" for one in directories)
    elif image_of(spec):
        names.add(engine_name_of(state, volume.id))
    if options is not None and volume.mount.shared and (device := options.driver_options.get("device")):
        server = [one for one in options.driver_options.get("o", "").split(",") if one.startswith("addr=")]
        names.add(" ".join((*server, device)))
    nodes = frozenset(one.node for one in homes) or frozenset(one.node for one in locations)
    return WrittenData(
        spec=spec,
        volume=volume,
        names=frozenset(names),
        path=volume.path or ("" if options is None else options.bound_path),
        nodes=frozenset() if volume.mount.shared or spec.is_global else nodes,
    )


def held_data(state: ClusterState, record: ServiceRecord) -> list[WrittenData]:
    """Return what a service writes, or may write again without a deploy, including its older running revisions."""
    found = written_data(state, record.spec)
    if record.base is not None and record.rollout.state is not RolloutState.COMPLETED:
        found += written_data(state, record.base.spec)
    for one in state.allocation_table.of_service(record.id).values():
        if one.desired is DesiredStatus.RUNNING and one.revision != record.current.revision:
            found += written_data(state, state.spec_of(one), (one.slot,))
    return found


def added_writers(
    state: ClusterState,
    specs: Sequence[ServiceSpec],
    removed: Collection[ServiceId] = (),
    planned: ClusterState | None = None,
) -> Iterator[AddedWriter]:
    """Yield the writers that a deploy of `specs` would add beside others that it does not declare.

    The deploy removes `removed`. `planned` is `state` with the volume reservations of the deploy.
    """
    declared = {spec.id: written_data(planned or state, spec) for spec in specs if not is_run(spec)}
    added = []
    for service, wanted in declared.items():
        held = held_data(state, state.services[service]) if wanted and service in state.services else []
        added += [one for one in wanted if not any(_covers(other, one) for other in held)]
    for record in state.services.values() if added else ():
        if record.id in removed or is_run(record.spec):
            continue
        for existing in held_data(state, record):
            for new in added:
                is_other = new.spec.id != record.id and new.overlaps(existing)
                if is_other and not any(new.overlaps(one) for one in declared.get(record.id, ())):
                    yield AddedWriter(new, existing)


def _covers(held: WrittenData, wanted: WrittenData) -> bool:
    """Return whether `wanted` is nothing new for a service that has `held`. A volume may have been linked meanwhile."""
    is_same = held.volume.id == wanted.volume.id and held.path == wanted.path
    return is_same and (bool(held.path) or held.names == wanted.names)


def writer_conflict(added: Iterable[AddedWriter], named: Collection[ServiceId] = ()) -> str:
    """Return why a change of the `named` services is rejected and how to go on, or an empty string."""
    conflict = next((one for one in added if one.is_forbidden), None)
    if conflict is None:
        return ""
    new, old = conflict.new.spec, conflict.existing.spec
    name = display_name(old.id)
    if old.id in named:
        return (
            f"{conflict.describe()} until its update has completed. Deploy {name} without the volume first, or remove "
            f"it with `orca rm {name}`, which keeps the data"
        )
    if new.project != old.project:  # more often a second environment than a rename
        return (
            f"{conflict.describe()}; two servers on the same files corrupt them. Give project {new.project} a path or "
            f"volume name of its own. It can take these files over only once project {old.project} no longer uses them"
        )
    return (
        f"{conflict.describe()}; two servers on the same files corrupt them. If one replaces the other, first run "
        f"`orca rm {name}`, which keeps the data, or deploy with --prune. If they can share the files, name both in "
        "one deploy. For a second environment, deploy under another project name (-p)"
    )


def linked_writers(state: ClusterState, volume: str) -> list[ServiceId]:
    """Return the services that write to the Docker volume behind `volume` under another ID, as after a rename."""
    name = engine_name_of(state, volume)
    linked = {one.id for one in state.volumes.values() if one.engine_name == name and one.id != volume}
    records = state.services.values() if linked else ()
    return sorted(one.id for one in records if any(data.volume.id in linked for data in held_data(state, one)))
