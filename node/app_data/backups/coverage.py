"""Which volumes and images belong in a backup, and why the other volumes do not. No I/O."""

from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from typing import NamedTuple

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.backups import is_standby_copy, item_name
from consensus.state.queries.previews.status import is_withheld
from consensus.state.records.volumes import VolumeRecord
from node.runtime.bind_source_inspection import has_contents
from orca.model.ids import NodeId, ServiceId, display_name
from orca.model.images.pins import pin_of
from orca.model.previews import Allowance
from orca.model.replicas.allocation import DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.volumes.storage import Volume, volume_label, volumes_of, written_volumes


class Mount(NamedTuple):
    """A volume as replica `slot` of a service mounts it."""

    service: ServiceRecord
    slot: int
    volume: Volume


class BackupItem(NamedTuple):
    """The data that `node` has of a volume. Stored records and the API call its `name` a `copy`."""

    volume: str
    name: str
    node: NodeId
    mounts: tuple[Mount, ...]

    @property
    def key(self) -> str:
        """The key under which the state records its backup files."""
        return f"{self.volume}@{self.node}"

    @property
    def before(self) -> str:
        """The command that its first service runs before a backup, if any."""
        setting = self.mounts[0].service.spec.backup
        return "" if setting is None else setting.before


def matches(name: str, patterns: Iterable[str]) -> bool:
    """Return whether a pattern matches `<project>/<name>`; the default project may be omitted."""
    return any(fnmatchcase(one, pattern) for pattern in patterns for one in (name, display_name(ServiceId(name))))


def mounts_by_volume(state: ClusterState) -> dict[str, list[Mount]]:
    """Return the mounts of the revisions in use, by volume."""
    found: dict[str, list[Mount]] = {}
    for _, record in sorted(state.services.items()):
        for spec in specs_in_use(record):
            for slot in range(max(1, spec.instances) if volumes_of(spec) else 0):
                for volume in volumes_of(spec, slot):
                    found.setdefault(volume.id, []).append(Mount(record, slot, volume))
    return found


def coverage(
    state: ClusterState, exclude: Iterable[str] = (), *, by_default: bool = True
) -> tuple[list[BackupItem], dict[str, str]]:
    """Return the items to back up, and the reason for each volume that is left out, unless it is disposable.

    A repository covers volumes `by_default`. A directory or command gets only those of services that set `backup`.
    """
    mounts, items, left_out = mounts_by_volume(state), list[BackupItem](), {}
    requested = {} if by_default else _requested_items(state)
    for name in sorted(mounts.keys() | state.volumes.keys() | requested.keys()):
        if is_withheld(state, name.partition("/")[0], Allowance.BACKUPS):
            continue
        record = state.volumes.get(name)
        users = [mount for mount in mounts.get(name, ()) if mount.volume.mount.is_data]
        if name in requested:
            items += requested[name].values()
        elif not users and (name in mounts or record is None or not record.homes):
            continue
        elif reason := "it is excluded" if matches(name, exclude) else _why_left_out(record, users, by_default):
            left_out[volume_label(name, users[0].volume.path if record is None else record.path)] = reason
        elif record is not None:
            items += [
                BackupItem(name, item_name(state, record, node), node, tuple(users)) for node in holders(state, record)
            ]
    return items, left_out


def _requested_items(state: ClusterState) -> dict[str, dict[NodeId, BackupItem]]:
    """Return what the running replicas of services with `backup` write. Of binds, only those of containers."""
    found: dict[str, dict[NodeId, BackupItem]] = {}
    for service in (service for service in state.services.values() if service.spec.backup is not None):
        for replica in state.allocation_table.of_service(service.id).values():
            node, is_container = replica.node, service.spec.runtime is RuntimeKind.DOCKER
            for volume in written_volumes(service.spec, replica.slot):
                if replica.desired is not DesiredStatus.RUNNING or is_standby_copy(state, volume.id, node):
                    continue
                record = state.volumes.get(volume.id)
                if not volume.path or (is_container and record and has_contents(record.fingerprint(node))):
                    item = BackupItem(volume.id, node, node, (Mount(service, replica.slot, volume),))
                    found.setdefault(volume.id, {}).setdefault(node, item)
    return found


def groups(state: ClusterState, items: Iterable[BackupItem]) -> list[list[BackupItem]]:
    """Group the items of a project's pool, and those that one replica may write together, such as tables and a log.

    In a pool, Postgres comes first: its WAL can bring a base backup forward to the instant of the others, but not back.
    """
    pools = {volume: group.id for group in state.failover.values() for volume in group.volume_ids}
    found: list[tuple[set[tuple[str, NodeId]], list[BackupItem]]] = []
    for item in items:
        names: list[str] = [mount.service.id for mount in item.mounts if not mount.volume.mount.read_only]
        writers = {(name, item.node) for name in (*names, pools.get(item.volume)) if name}
        joined = [group for group in found if group[0] & writers]
        found = [group for group in found if not group[0] & writers]
        members = [member for _, others in joined for member in others]
        found.append((writers.union(*(others for others, _ in joined)), [*members, item]))
    return [
        sorted(members, key=lambda item: not (item.volume in pools and _has_postgres(state, item)))
        for _, members in found
    ]


def _has_postgres(state: ClusterState, item: BackupItem) -> bool:
    """Only its node can tell, so this goes by the last backup, and before the first by where it is mounted."""
    repository = state.known_backups.repository
    for status in () if repository is None else repository.status.copies:
        if status.volume == item.volume and status.method:
            return status.method == "postgres"
    return any(word in mount.volume.mount.target for mount in item.mounts for word in ("postgres", "pgdata"))


def holders(state: ClusterState, record: VolumeRecord) -> list[NodeId]:
    """Return the nodes that have or had data of their own in a volume."""
    homes = {one.node for one in record.homes}
    nodes = [one.node for one in record.locations if one.fingerprint or one.lost_at_ms is not None]
    return [one for one in nodes if (one in homes or not homes) and not is_standby_copy(state, record.id, one)]


def _why_left_out(record: VolumeRecord | None, users: list[Mount], by_default: bool) -> str:
    if not users:
        return "no service mounts it; its last backup, if it has one, is kept"
    if all(one.volume.mount.shared for one in users):
        return "it is shared storage; back it up on its server"
    if all(one.volume.mount.read_only for one in users) and (record is None or not record.homes):
        return "no service writes to it"
    known = [] if record is None else [one.fingerprint for one in record.locations if one.fingerprint]
    if record is None or not (known or record.lost):
        return "no replica has started on it yet"
    if record.path and not all(map(has_contents, known)):
        return "it is a socket, a device or a pipe, or the node may not read it"
    return "" if by_default else "a directory or command gets only what running services with `backup` write"


def specs_in_use(record: ServiceRecord) -> Iterator[ServiceSpec]:
    """Yield the current spec, and the one that serves while its rollout is unfinished."""
    yield record.spec
    rollout = record.rollout
    if rollout.state is not RolloutState.COMPLETED and rollout.base and (base := record.find(rollout.base)):
        yield base.spec


def built_images(state: ClusterState) -> dict[str, list[ServiceSpec]]:
    """Return the specs in use whose image is in no registry, by digest."""
    found: dict[str, list[ServiceSpec]] = {}
    for _, record in sorted(state.services.items()):
        if is_withheld(state, record.spec.project, Allowance.BACKUPS):
            continue
        if not is_run(record.spec) or record.rollout.state is RolloutState.PROGRESSING:
            for spec in specs_in_use(record):
                if pin_of(spec).is_local:
                    found.setdefault(pin_of(spec).digest, []).append(spec)
    return found
