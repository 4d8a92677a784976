"""Keep the cluster's records of this node's volumes current, and report lost data."""

import math
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Final

import structlog
import trio

from consensus.driver import ReplicaDriver
from consensus.state.commands import ConfirmVolume, ReportMissingVolume
from consensus.state.commands.base import OLDEST_WORKING_SCHEMA
from consensus.state.queries.volumes.locations import (
    Loss,
    describe_losses,
    has_moved_away,
    losses_of,
    may_reappear,
    slots_of,
)
from consensus.state.tables.services import has_mounts
from node.app_data.backups.restore_locks import RestoreLocks
from node.app_data.backups.volumes import VolumeData
from node.app_data.volumes.mounts import EngineVolumes, take_fingerprint
from node.app_data.volumes.start_check import has_own_data, is_emptied
from node.core.state.observed_state_watch import WatchedObservedTable
from node.core.state.proposer import raise_if_rejected
from node.runtime.bind_source_inspection import inspect_path
from node.runtime.volume_identity import Fingerprint, has_returned, is_same_volume, proves_replacement
from node.store.event_log import EventLog
from orca.errors import ConflictError, OrcaError
from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId, BlobDigest, NodeId, ServiceId, display_name
from orca.model.replicas.allocation import Allocation, DesiredStatus, Phase
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.volumes.storage import Volume, VolumeKind, image_volume_slot, local_volumes, pinned_volumes
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.storage")
PAUSE_S: Final = 0.2
RETRY_S: Final = 3.0
STEP_TIMEOUT_S: Final = 60.0
RECHECK_S: Final = 30.0
"""Time between looks at a running replica's volume while its fingerprint is provisional."""
_Step = Callable[[], Awaitable[None]]


class VolumeMonitor:
    """Runs on every node. It sleeps until something changes, and polls only while data is lost or a step failed."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        node: NodeId,
        clock: Clock,
        replica: ReplicaDriver,
        beliefs: WatchedObservedTable,
        events: EventLog,
        *,
        volumes: Mapping[RuntimeKind, VolumeData],
        engine: EngineVolumes | None,
        restores: RestoreLocks,
        fetch: Callable[[Iterable[BlobDigest]], Awaitable[None]],
    ) -> None:
        self._node = node
        self._clock = clock
        self._replica = replica
        self._observed = beliefs
        self._events = events
        self._volumes = volumes
        self._engine = engine
        self._restores = restores
        self._fetch = fetch
        self._confirm_at: dict[tuple[AllocationId, str], float] = {}
        self._examined: set[str] = set()
        self._untracked: dict[str, str] | None = None
        self._fetched: set[BlobDigest] = set()
        self._scanned_revision = -1
        self._bundles: set[BlobDigest] = set()
        self._alerts: dict[ServiceId, str] = {}

    async def run(self) -> None:
        """Run until cancelled."""
        for event in self._events.retained:
            if event.service is not None and event.kind is EventKind.VOLUME_LOST:
                self._alerts[event.service] = event.message
            elif event.service is not None and event.kind is EventKind.VOLUME_RECOVERED:
                self._alerts.pop(event.service, None)
        while True:
            seen, steps = self._observed.changes, []
            # A state that is not migrated yet may record no volumes, and this node would claim the binds of others.
            is_migrated = self._replica.state.schema >= OLDEST_WORKING_SCHEMA
            if is_migrated and self._node in self._replica.state.nodes:
                steps = [*self._confirmations(), *self._discoveries(), *self._upgrades(), *self._reclaims()]
                steps += self._fetches()
                for step in steps:
                    await _attempt(step)
                self._report_losses()
            await trio.sleep(PAUSE_S)
            has_rechecks = any(at < math.inf for at in self._confirm_at.values())
            with trio.move_on_after(RETRY_S if steps else RECHECK_S if has_rechecks else math.inf):
                await self._observed.wait_change(seen)

    def _confirmations(self) -> list[_Step]:
        """Return a step per volume of a started replica. Ready replicas go first: their data is the one in use."""
        state, statuses = self._replica.state, self._observed.statuses
        mounting = {record.id for record in state.service_table.where(has_mounts)}
        started = [
            one
            for one in state.allocation_table.of_node(self._node).values()
            if one.service in mounting
            and one.desired is DesiredStatus.RUNNING
            and one.id in statuses
            and statuses[one.id].phase in {Phase.RUNNING, Phase.COMPLETED}
        ]
        self._confirm_at = {key: at for key, at in self._confirm_at.items() if key[0] in state.allocations}
        return [
            partial(self._confirm, one, state.spec_of(one).runtime, volume)
            for one in sorted(started, key=lambda one: not statuses[one.id].is_ready)
            for volume in local_volumes(state.spec_of(one), one.slot)
            if self._confirm_at.get((one.id, volume.id), -math.inf) <= trio.current_time()
            and not has_moved_away(state, one, volume.id)
        ]

    async def _confirm(self, allocation: Allocation, runtime: RuntimeKind, volume: Volume) -> None:
        state = self._replica.state
        record = state.volumes.get(volume.id)
        location = None if record is None else record.location(self._node)
        known = "" if location is None else location.fingerprint
        if allocation.id not in state.allocations:
            return
        if volume.kind is VolumeKind.IMAGE and not known and self._engine is not None:
            await self._engine.adopt(allocation.id, image_volume_slot(state.spec_of(allocation), allocation.slot))
        found = await take_fingerprint(volume, self._volumes[runtime])
        status = self._observed.statuses.get(allocation.id)
        # Docker does not remove a volume that is in use, but a path can be replaced under a running replica.
        is_held = runtime is RuntimeKind.DOCKER and not volume.path and status and status.phase is Phase.RUNNING
        is_same = has_own_data(state, self._node, volume, found)
        is_tracked = not volume.mount.read_only if location is None else location.lost_at_ms is None
        is_tracked = is_tracked and bool(found) and allocation.service in self._replica.state.services
        if is_tracked and (is_same or (is_held and not proves_replacement(known, found))):
            await self._record(volume, known, found)
        elif is_tracked and is_held:  # it was replaced between the check and the start
            report = ReportMissingVolume(at_ms=self._clock.wall(), volume=volume.id, allocation=allocation.id)
            raise_if_rejected(await self._replica.propose(report))
        is_provisional = is_tracked and Fingerprint.parse(found).is_provisional
        self._confirm_at[allocation.id, volume.id] = trio.current_time() + RECHECK_S if is_provisional else math.inf

    def _upgrades(self) -> list[_Step]:
        """Return a step per volume of this node whose fingerprint is from an older release, in use or not."""
        state = self._replica.state
        old = {
            name
            for name, record in state.volumes.items()
            if name not in self._examined and (known := record.fingerprint(self._node))
            if self._node not in record.lost and not Fingerprint.parse(known).has_marks
        }
        specs = [record.spec for record in state.services.values()] if old else []
        steps: dict[str, _Step] = {
            volume.id: partial(self._upgrade, spec.runtime, volume)
            for spec in specs
            for slot in slots_of(spec)
            for volume in local_volumes(spec, slot)
            if volume.id in old and spec.runtime in self._volumes
        }
        self._examined |= old - steps.keys()
        return list(steps.values())

    async def _upgrade(self, runtime: RuntimeKind, volume: Volume) -> None:
        """An empty volume may have been recreated already, so it waits for a replica to start on it."""
        record = self._replica.state.volumes.get(volume.id)
        known = "" if record is None else record.fingerprint(self._node)
        found = await take_fingerprint(volume, self._volumes[runtime])
        if known and is_same_volume(known, found) and not Fingerprint.parse(found).is_empty:
            await self._record(volume, known, found)
        self._examined.add(volume.id)

    async def _record(self, volume: Volume, known: str, found: str) -> None:
        """Replace the fingerprint `known`. Raises ConflictError if that was from a state which is out of date."""
        if found == known or (known and not Fingerprint.parse(found).has_marks):
            return
        await self._replica.read_barrier()
        record = self._replica.state.volumes.get(volume.id)
        if known != ("" if record is None else record.fingerprint(self._node)):
            raise ConflictError(f"the record of volume {volume.label} has changed")
        await self._propose(volume.id, volume.path, found)

    def _discoveries(self) -> list[_Step]:
        """Return a step per bind that had no replica during the schema upgrade, so that its node is unknown."""
        state = self._replica.state
        if self._untracked is None:
            volumes = (one for record in state.services.values() for one in pinned_volumes(record.spec))
            self._untracked = {one.id: one.path for one in volumes if one.path and one.id not in state.volumes}
        return [partial(self._discover, self._untracked, volume) for volume in self._untracked]

    async def _discover(self, untracked: dict[str, str], volume: str) -> None:
        info = await inspect_path(untracked[volume])
        if info.has_data:
            await self._propose(volume, untracked[volume], info.fingerprint)
        del untracked[volume]

    def _reclaims(self) -> list[_Step]:
        """Return a step per lost volume that a service waits for and that may reappear on this node."""
        state = self._replica.state
        candidates = {
            (loss.volume.id, loss.location.node): partial(self._reclaim, spec.runtime, loss)
            for spec in self._blocked()
            for loss in losses_of(state, spec)
            if spec.runtime in self._volumes and may_reappear(state, loss, self._node)
        }
        return list(candidates.values())

    async def _reclaim(self, runtime: RuntimeKind, loss: Loss) -> None:
        volume, location = loss.volume, loss.location
        fingerprint = await take_fingerprint(volume, self._volumes[runtime])
        is_same = has_returned(
            location.fingerprint, fingerprint, is_same_node=location.node == self._node, is_bind=bool(volume.path)
        )
        is_same = is_same and not is_emptied(self._replica.state, location.node, volume.id, fingerprint)
        if is_same and not self._restores.is_incomplete(volume.project, volume.name):
            await self._propose(volume.id, volume.path, fingerprint, replaces=location.node)

    def _blocked(self) -> list[ServiceSpec]:
        state = self._replica.state
        if not any(record.lost for record in state.volumes.values()):
            return []
        specs = (record.spec for record in state.services.values())
        return [spec for spec in specs if not is_run(spec) and losses_of(state, spec)]

    async def _propose(self, volume: str, path: str, fingerprint: str, replaces: NodeId | None = None) -> None:
        command = ConfirmVolume(
            at_ms=self._clock.wall(),
            volume=volume,
            node=self._node,
            fingerprint=fingerprint,
            path=path,
            replaces=replaces,
        )
        raise_if_rejected(await self._replica.propose(command))

    def _fetches(self) -> list[_Step]:
        """Return a step per config bundle that this node lacks, so that bundles survive the loss of any node."""
        state = self._replica.state
        if state.revision != self._scanned_revision:
            specs = (one.spec for record in state.service_table.where(has_mounts) for one in record.revisions)
            self._bundles = {mount.content for spec in specs for mount in spec.mounts if mount.content}
            self._scanned_revision = state.revision
        self._fetched &= self._bundles
        return [partial(self._fetch_bundle, digest) for digest in sorted(self._bundles - self._fetched)]

    async def _fetch_bundle(self, digest: BlobDigest) -> None:
        await self._fetch((digest,))
        self._fetched.add(digest)

    def _report_losses(self) -> None:
        """The leader raises the alert; every node that has raised it clears it."""
        state = self._replica.state
        blocked = {
            one.id: f"{display_name(one.id)} is blocked: {describe_losses(state, one)}" for one in self._blocked()
        }
        for service in sorted(self._alerts.keys() - blocked.keys()):
            del self._alerts[service]
            message = f"{display_name(service)} is no longer blocked by a lost volume"
            self._events.append(EventKind.VOLUME_RECOVERED, message, at_ms=self._clock.wall(), service=service)
        for service, message in blocked.items():
            if self._replica.is_leader and self._alerts.get(service) != message:
                self._alerts[service] = message
                _log.error(message)
                self._events.append(
                    EventKind.VOLUME_LOST, message, at_ms=self._clock.wall(), severity=Severity.ERROR, service=service
                )


async def _attempt(step: _Step) -> None:
    try:
        with trio.move_on_after(STEP_TIMEOUT_S):
            await step()
    except OrcaError as error:
        _log.debug("volume check failed; will retry", reason=error.message)
