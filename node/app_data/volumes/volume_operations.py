"""The API's operations on volumes: list, move, keep a standby, promote it, and remove."""

import math
from collections.abc import Awaitable, Callable, Sequence

from consensus.scheduler.moves.volume_moves import choose_target, target_refusal
from consensus.state.cluster import ClusterState
from consensus.state.commands.volume_transfers import (
    CancelMove,
    MoveVolume,
    PromoteFileStandby,
    RemoveFileStandby,
    RemoveVolume,
    SetFileStandby,
)
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.handlers.volumes.file_standbys import require_copyable
from consensus.state.queries.access.preview_names import is_within
from consensus.state.queries.replicated_data.lookup import failover_group_of, transfer_conflict
from consensus.state.queries.volume_transfers import BEFORE_SWITCH, active_moves, file_standbys_of
from consensus.state.queries.volumes.declared_file_standbys import declaring_service
from consensus.state.queries.volumes.groups import VolumeGroup, added_volumes, group_of, owners
from consensus.state.queries.volumes.links import move_conflict, removal_conflict
from consensus.state.queries.volumes.sharing import Sharing, holder_name, sharing_of
from consensus.state.records.volume_transfers import FileStandbyRecord
from consensus.state.records.volumes import VolumeRecord
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.volume_inventory import Inventory, InventoryRequest, VolumeInventory
from node.app_data.volumes.volume_views import Sizes, volume_views
from node.cluster.node_admin_and_placement import find_node
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.model.access.roles_and_ca_states import Author
from orca.model.ids import NodeId, RequestId, ServiceId, display_name
from orca.model.spec.service import RuntimeKind
from orca.model.units import WallMs
from orca.model.volumes.storage import pinned_volumes
from orca.model.volumes.views import (
    STANDBY_INTERVAL_S,
    STANDBY_PAUSE_MAX_S,
    MoveRequest,
    StandbyRequest,
    VolumeChangeReply,
    VolumeRequest,
    VolumesReply,
    VolumeView,
)


class VolumeOperations:
    """Checks what only the observed state can tell, and leaves the rest to the state machine.

    Volumes are named `<project>/<name>`. Changes raise NotFoundError, ConflictError and the errors of a proposal.
    """

    def __init__(
        self,
        context: TransferContext,
        proposer: Proposer,
        reader: StateReader,
        inventory: VolumeInventory,
        pin_last_data: Callable[[ClusterState, str], Awaitable[WallMs | None]],
    ) -> None:
        self._context = context
        self._proposer = proposer
        self._reader = reader
        self._inventory = inventory
        self._pin_last_data = pin_last_data

    async def list(self, request: InventoryRequest, *, asks_nodes: bool) -> VolumesReply:
        """List volumes. With `asks_nodes`, include their sizes and the volumes that the state does not track."""
        found = await self._inventory.collect(request) if asks_nodes else {}
        failover = await self._context.replica.verdicts.views(request.projects)
        situation = self._context.replica.situation()
        views = volume_views(situation, _sizes(found), request.volume)
        silent = (one.name for one in self._context.state.nodes.values() if asks_nodes and one.id not in found)
        return VolumesReply(
            observation=self._reader.observation(),
            volumes=tuple(one for one in views if is_within(situation.state, request.projects, one.project)),
            unreachable=tuple(sorted(silent)),
            failover=tuple(one for one in failover if not request.volume or request.volume in one.volumes),
        )

    async def move(self, volume: str, request: MoveRequest, by: Author) -> VolumeChangeReply:
        """Start a move."""
        if not await self._is_repeat(request.request_id):
            group, target = self._group(volume, request.source), find_node(self._context.state, request.to).id
            self._check_copy(group, target)
            if conflict := move_conflict(self._context.state, group.volume_ids, group.node):
                raise ConflictError(conflict)
            command = MoveVolume(
                **self._proposer.stamp(by, request.request_id),
                volume=volume,
                move=self._context.ids.fresh(),
                source=group.node,
                target=target,
            )
            await self._proposer.commit(command)
        return self._reply(volume)

    async def cancel_move(self, volume: str, request: VolumeRequest, by: Author) -> VolumeChangeReply:
        """Cancel a move or a promotion."""
        if not await self._is_repeat(request.request_id):
            moves = active_moves(self._context.state, (volume,))
            moves = [one for one in moves if request.source in {None, one.source, one.source_name}]
            if not moves:
                raise NotFoundError(f"volume {volume} is not being moved")
            move = min(moves, key=lambda one: one.phase not in BEFORE_SWITCH)
            await self._proposer.commit(
                CancelMove(**self._proposer.stamp(by, request.request_id), volume=volume, move=move.id)
            )
        return self._reply(volume)

    async def set_standby(self, volume: str, request: StandbyRequest, by: Author) -> VolumeChangeReply:
        """Set up or change a standby, and request a refresh."""
        if await self._is_repeat(request.request_id):
            return self._reply(volume)
        record = declaring_service(self._context.state, self._group(volume, request.source))
        if record is not None and (declared := record.spec.standby) is not None:
            is_same = request.interval_s in {None, declared.every_s} and request.pause_max_s in {
                None,
                declared.max_pause_s,
            }
            if not is_same or (declared.to is not None and request.to not in {None, declared.to}):
                raise _declared_by(record.id)
        await self.apply_file_standby(volume, request, by)
        return self._reply(volume)

    async def apply_file_standby(self, volume: str, request: StandbyRequest, by: Author) -> None:
        """Commit a standby's settings, whether an operator or a service's `standby` gives them."""
        state, group = self._context.state, self._group(volume, request.source)
        for service, _ in group.replicas:
            if state.services[service].spec.runtime is RuntimeKind.WASM:
                raise ConflictError(
                    f"{display_name(service)} is a Wasm service, which cannot be paused for a consistent copy",
                    hint="use volume backups instead",
                )
        old = next(iter(file_standbys_of(state, group.volume_ids, group.node)), None)
        kept = old.target if old is not None and old.target in state.nodes else None
        target, reason = (kept, "") if request.to is None else (find_node(state, request.to).id, "")
        if target is None:
            target, reason = choose_target(self._context.replica.situation(), group)
        if target is None:
            raise ConflictError(f"no node can keep a file standby of volume {volume}: {reason}")
        self._check_copy(group, target)
        try:  # a retried proposal that is always rejected would flood the audit log
            require_copyable(state, volume, group.node, target)
        except CommandRejected as error:
            raise ConflictError(error.message) from error
        command = SetFileStandby(
            **self._proposer.stamp(by, request.request_id),
            volume=volume,
            standby=self._context.ids.fresh(),
            source=group.node,
            target=target,
            interval_ms=_milliseconds(request.interval_s, old.interval_ms if old else None, STANDBY_INTERVAL_S),
            pause_max_ms=_milliseconds(request.pause_max_s, old.pause_max_ms if old else None, STANDBY_PAUSE_MAX_S),
        )
        await self._proposer.commit(command)

    async def remove_standby(self, volume: str, request: VolumeRequest, by: Author) -> VolumeChangeReply:
        """Remove a standby and delete its copy."""
        if not await self._is_repeat(request.request_id):
            standby = self._standby(volume, request.source)
            group = group_of(self._context.state, volume, standby.source)
            if group is not None and (record := declaring_service(self._context.state, group)) is not None:
                raise _declared_by(record.id)
            await self._proposer.commit(
                RemoveFileStandby(**self._proposer.stamp(by, request.request_id), volume=volume, standby=standby.id)
            )
        return self._reply(volume)

    async def promote(self, volume: str, request: VolumeRequest, by: Author) -> VolumeChangeReply:
        """Start the promotion of a standby whose owner is gone or has lost the data."""
        if await self._is_repeat(request.request_id):
            return self._reply(volume)
        standby = self._standby(volume, request.source)
        is_lost = standby.source in self._context.observed.nodes and await self._source_lacks_data(standby)
        situation = self._context.replica.situation()
        state, group = situation.state, group_of(situation.state, volume, standby.source)
        is_lost |= any(standby.source in state.volumes[one].lost for one in standby.volume_ids & state.volumes.keys())
        if standby.source in situation.places.sites and standby.source in state.nodes and not is_lost:
            raise ConflictError(
                f"{standby.source_name} is alive and owns volume {volume}; a promotion would lose its latest writes",
                hint=f"move it instead: `orca volume move {volume} --to {standby.target_name}`",
            )
        if group is not None and (refusal := target_refusal(situation, group, standby.target)):
            raise ConflictError(f"cannot promote the file standby of volume {volume}: {refusal}")
        added = added_volumes(state, standby)
        command = PromoteFileStandby(
            **self._proposer.stamp(by, request.request_id),
            volume=volume,
            standby=standby.id,
            move=self._context.ids.fresh(),
        )
        await self._proposer.commit(command)
        warning = (
            f"if {standby.source_name} is cut off rather than down, its replicas may go on writing until it "
            "reconnects, and those writes are lost too; power it off to end that. When it is back, it sets its data "
            "aside, and `orca volume ls` shows how long it wrote"
        )
        lacking = (f"the file standby lacks volume {one.label}, so its services stay blocked" for one in added)
        return self._reply(volume, (*lacking, *(() if is_lost else (warning,))))

    async def _source_lacks_data(self, standby: FileStandbyRecord) -> bool:
        """Ask the owner: a loss is recorded only once a replica tries to start.

        A node that has just died does not respond, and gossip notices that while this waits.
        """
        for volume in standby.volumes:
            found = (await self._inventory.collect(InventoryRequest(volume=volume.id))).get(standby.source)
            if found is None:
                break
            if volume.id in found and found[volume.id].is_lost:
                return True
        return False

    async def remove(
        self, volume: str, request_id: RequestId | None, by: Author, *, is_set_aside: bool
    ) -> VolumeChangeReply:
        """Remove a volume that nothing uses, or only its data that was set aside."""
        if await self._is_repeat(request_id):
            return self._reply(volume)
        found = {} if is_set_aside else await self._inventory.collect(InventoryRequest(volume=volume))
        view = self._view(volume, found)
        if view is None:
            raise self._not_found(volume)
        if not is_set_aside and view.split:
            raise ConflictError(f"volume {volume} is in use, and {view.split}")
        if not is_set_aside and (conflict := removal_conflict(self._context.state, volume)):
            raise ConflictError(conflict)
        is_own = not view.path and not view.docker_name
        for node, volumes in found.items():
            if is_own and volume in volumes and volumes[volume].containers:
                place = self._context.state.nodes[node].name
                raise ConflictError(
                    f"volume {volume} is in use by container {volumes[volume].containers[0]} on {place}"
                )
        snapshot_at_ms = None if is_set_aside else await self._pin_last_data(self._context.state, volume)
        nodes = [location.node for location in view.locations]
        nodes += self._standbys_with_mount_point(volume, found)
        command = RemoveVolume(
            **self._proposer.stamp(by, request_id),
            volume=volume,
            removal=self._context.ids.fresh(),
            nodes=tuple(nodes),
            is_set_aside=is_set_aside,
            snapshot_at_ms=snapshot_at_ms,
        )
        await self._proposer.commit(command)
        places = ", ".join(one.node_name for one in view.locations) or "its node"
        kept = f"{view.path or f'Docker volume {view.docker_name}'} was not created by Orca and stays on {places}"
        return self._reply(volume, () if is_own or is_set_aside else (kept,))

    def _standbys_with_mount_point(self, volume: str, found: Inventory) -> Sequence[NodeId]:
        """Return the former owners of a pooled volume that still have the empty volume over which they mounted it."""
        group = failover_group_of(self._context.state, (volume,))
        if group is None:
            return []
        return [node for node in group.standbys if volume in found.get(node, {}) and found[node][volume].is_empty]

    async def remove_copy(
        self, volume: str, source: str, request_id: RequestId | None, by: Author
    ) -> VolumeChangeReply:
        """Remove the copy on node `source` of a volume that several nodes have."""
        if await self._is_repeat(request_id):
            return self._reply(volume)
        found = await self._inventory.collect(InventoryRequest(volume=volume))
        record = self._context.state.volumes.get(volume)
        if record is None:
            raise self._not_found(volume)
        names = {node: holder_name(self._context.state, record, node) for node in owners(record)}
        matches = [node for node, name in names.items() if source in {node, name}]
        if not matches:
            raise NotFoundError(
                f"volume {volume} is not on {source[:80]!r}; it is on {', '.join(names.values()) or 'no node'}"
            )
        if len(matches) > 1:
            raise ConflictError(f"several nodes had the name {source}", hint=f"use an ID: {', '.join(matches)}")
        self._check_spare(record, matches[0], found)
        stamp = self._proposer.stamp(by, request_id)
        await self._proposer.commit(
            RemoveVolume(**stamp, volume=volume, removal=self._context.ids.fresh(), copy_on=matches[0])
        )
        foreign = record.path or record.engine_name
        return self._reply(volume, (f"{foreign} was not created by Orca and stays on {source}",) if foreign else ())

    def _check_spare(self, record: VolumeRecord, node: NodeId, found: Inventory) -> None:
        """Raise ConflictError unless another node has just shown its copy, and the replicas can use that instead."""
        state = self._context.state
        copies = {owner: found[owner][record.id] for owner in owners(record) if record.id in found.get(owner, ())}
        if all(owner == node or copy.is_lost for owner, copy in copies.items()):
            raise ConflictError(f"no other node that responds has an intact copy of volume {record.id}")
        if node in copies and copies[node].containers:
            raise ConflictError(f"that copy of volume {record.id} is in use by container {copies[node].containers[0]}")
        for home in record.homes:
            service = state.services.get(home.service)
            if home.node != node or service is None or home.slot >= max(1, service.spec.replicas):
                continue
            mounted = (volume for volume in pinned_volumes(service.spec) if volume.id == record.id)
            if any(sharing_of(state, service.spec, volume) is not Sharing.COMMON for volume in mounted):
                name = display_name(home.service)
                raise ConflictError(
                    f"that copy of volume {record.id} is the data of {name}.{home.slot + 1}, which can use no other",
                    hint=f"if that replica is not needed, run `orca scale {name}={home.slot}`" if home.slot else "",
                )

    async def _is_repeat(self, request_id: RequestId | None) -> bool:
        """Bring the state up to date, and return whether the request has already succeeded."""
        await self._reader.catch_up()
        state = self._context.state
        return request_id is not None and request_id in state.requests and not state.requests[request_id].error

    def _group(self, volume: str, source: str | None) -> VolumeGroup:
        state = self._context.state
        if conflict := transfer_conflict(state, (volume,)):
            raise ConflictError(conflict)
        nodes = owners(state.volumes.get(volume))
        names = ", ".join(state.nodes[one].name if one in state.nodes else "a removed node" for one in nodes)
        if not nodes:
            if self._view(volume, {}) is None:
                raise self._not_found(volume)
            raise ConflictError(
                f"volume {volume} is not pinned to a node: it is shared, disposable, read-only, unused so far, or "
                "belongs to a global service"
            )
        if source is None and len(nodes) > 1:
            raise ConflictError(f"volume {volume} exists on several nodes: {names}", hint="choose one with --from NODE")
        node = nodes[0] if source is None else find_node(state, source).id
        group = group_of(state, volume, node)
        if group is None:
            raise NotFoundError(f"volume {volume} is not on {source}; it is on {names}")
        if node not in state.nodes:
            raise ConflictError(f"volume {volume} was lost with its node; restore it, or promote its file standby")
        return group

    def _check_copy(self, group: VolumeGroup, target: NodeId) -> None:
        situation, label = self._context.replica.situation(), group.volumes[0].label
        source = situation.state.nodes[group.node].name
        if target == group.node:
            raise ConflictError(f"volume {label} is already on {source}; choose another node")
        if group.node not in situation.places.sites:
            raise ConflictError(f"volume {label} is on {source}, which is unreachable")
        if refusal := target_refusal(situation, group, target):
            raise ConflictError(refusal)

    def _standby(self, volume: str, source: str | None) -> FileStandbyRecord:
        found = [
            one
            for one in file_standbys_of(self._context.state, (volume,))
            if source in {None, one.source, one.source_name}
        ]
        if len(found) > 1:
            names = ", ".join(one.source_name for one in found)
            raise ConflictError(f"volume {volume} has file standbys for {names}", hint="choose one with --from NODE")
        if not found:
            raise NotFoundError(f"volume {volume} has no file standby")
        return found[0]

    def _not_found(self, volume: str) -> NotFoundError:
        return NotFoundError(f"volume {volume[:120]!r} not found", hint="`orca volume ls` lists the volumes")

    def _view(self, volume: str, found: Inventory) -> VolumeView | None:
        return next(volume_views(self._context.replica.situation(), _sizes(found), volume), None)

    def _reply(self, volume: str, warnings: tuple[str, ...] = ()) -> VolumeChangeReply:
        return VolumeChangeReply(
            observation=self._reader.observation(), volume=self._view(volume, {}), warnings=warnings
        )


def _declared_by(service: ServiceId) -> ConflictError:
    return ConflictError(
        f"this file standby follows the `standby` setting of {display_name(service)}",
        hint="change or remove that setting, and deploy",
    )


def _sizes(found: Inventory) -> Sizes:
    return {node: {name: one.size_bytes for name, one in volumes.items()} for node, volumes in found.items()}


def _milliseconds(given_s: float | None, current_ms: int | None, default_s: float) -> int:
    if given_s is None:
        return current_ms or round(default_s * 1000)
    if not math.isfinite(given_s) or not 0 < given_s < 2**32:
        raise InvalidRequestError(f"invalid duration {given_s:g} s: must be positive and at most 31 days")
    return round(given_s * 1000)
