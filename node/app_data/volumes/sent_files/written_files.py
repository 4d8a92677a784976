"""Let a single writable file count as data only once an app writes to it.

Most such files are configuration that was mounted without `:ro`. As data, each would tie its service to a node and make
every update stop the old replica first. So a deploy stores the mount as disposable, and each node gets the file from
the revision. A node that sees a write reports it, and from then on the file is an ordinary bind on that node.
"""

import math
from collections.abc import Sequence
from functools import partial
from typing import Final

import structlog
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.volumes import KeepWrittenFile
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.volumes.groups import is_inside, owners
from consensus.state.records.services import ServiceRecord
from node.app_data.volumes.sent_files.updater import FileUpdater
from node.core.state.proposer import Log, raise_if_rejected
from node.core.tasks.wakeup import Wakeup
from orca.errors import OrcaError
from orca.model.ids import NodeId, ProjectName
from orca.model.sources.bundle_labels import bundle_labels, unwritten_mounts
from orca.model.sources.sent_files import files_labels
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import Volume, volumes_of
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.volumes")
CHECK_S: Final = 1.0
_Path = tuple[ProjectName, str]


def with_unwritten_files(state: ClusterState, specs: Sequence[ServiceSpec]) -> list[ServiceSpec]:
    """Return `specs` with each file that has a bundle label as data or not. Never blocks."""
    arriving = {spec.id for spec in specs}
    deployed = [record.spec for project in {spec.project for spec in specs} for record in services_of(state, project)]
    staying = [spec for spec in deployed if spec.id not in arriving]

    writable: set[_Path] = set()
    data: set[_Path] = set()
    for spec in (*specs, *staying):
        for volume in volumes_of(spec):
            if not volume.mount.read_only:
                writable.add((spec.project, volume.path))
            if not _may_wait_for_write(state, spec, volume):
                data.add((spec.project, volume.path))

    changed = []
    for spec in specs:
        labelled = bundle_labels(spec)
        mounts = []
        for mount in spec.mounts:
            path = (spec.project, mount.source)
            is_data = path in data or path not in writable
            mounts.append(replace(mount, is_data=is_data) if mount.target in labelled else mount)
        changed.append(replace(spec, mounts=tuple(mounts)))
    return changed


def _may_wait_for_write(state: ClusterState, spec: ServiceSpec, volume: Volume) -> bool:
    target = volume.mount.target
    if volume.id in state.volumes or not bundle_labels(spec).get(target) or target not in files_labels(spec):
        return False
    # A standby must have the very first write, so the file has to be on its way there before that.
    is_replicated = spec.failover is not None or spec.standby is not None
    return not is_replicated or volume.mount.read_only or spec.is_global or spec.postgres is not None


def unwritten_paths(state: ClusterState, specs: Sequence[ServiceSpec]) -> set[str]:
    """Return the paths that the deployed revisions of `specs` have as unwritten files."""
    records = (state.services[spec.id] for spec in specs if spec.id in state.services)
    return {mount.source for record in records for mount in unwritten_mounts(record.spec)}


def _has_unwritten_files(record: ServiceRecord) -> bool:
    return any(unwritten_mounts(revision.spec) for revision in record.revisions)


class WriteWatcher:
    """Looks at the unwritten files of this node's replicas, for as long as there are any."""

    def __init__(self, node: NodeId, clock: Clock, replica: Log, updater: FileUpdater) -> None:
        self._node = node
        self._clock = clock
        self._replica = replica
        self._updater = updater

    async def run(self, changed: Wakeup) -> None:
        """Report each file that has been written, and delete the others once no replica here has them."""
        watched: set[_Path] = set()
        while True:
            heard = changed.count
            watched |= self._mounted_here()
            watched = {path for path in sorted(watched) if await self._check(*path)}
            await changed.wait(heard, CHECK_S if watched else math.inf)

    def _mounted_here(self) -> set[_Path]:
        state = self._replica.state
        paths: set[_Path] = set()
        for record in state.service_table.where(_has_unwritten_files):
            for allocation in state.allocations_of(record.id):
                if allocation.node == self._node:
                    spec = state.spec_of(allocation)
                    paths.update((spec.project, mount.source) for mount in unwritten_mounts(spec))
        return paths

    async def _check(self, project: ProjectName, path: str) -> bool:
        """Report a write to the file, and return whether it needs another look."""
        # An app may save its settings as it exits, so the last look comes after its replica is gone.
        is_last_look = not self._is_in_use(project, path)
        try:
            if await self._updater.is_written(project, path):
                command = KeepWrittenFile(at_ms=self._clock.wall(), project=project, path=path, node=self._node)
                raise_if_rejected(await self._replica.propose(command))
                return False
            if is_last_look:  # it would be in the way if the written file moved here one day
                await self._updater.discard_unwritten(project, path, partial(self._is_in_use, project, path))
        except OrcaError as error:
            _log.debug("cannot check a writable file; will retry", path=path, reason=error.message)
            return True
        return not is_last_look and not self._is_data_here(path)

    def _is_in_use(self, project: ProjectName, path: str) -> bool:
        state = self._replica.state
        specs = (state.spec_of(allocation) for allocation in state.allocation_table.of_node(self._node).values())
        volumes = (volume for spec in specs if spec.project == project for volume in volumes_of(spec))
        return any(is_inside(path, volume.path) for volume in volumes if volume.path) or self._is_data_here(path)

    def _is_data_here(self, path: str) -> bool:
        records = (record for record in self._replica.state.volumes.values() if record.path == path)
        return any(self._node in owners(record) or record.location(self._node) for record in records)
