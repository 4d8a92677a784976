"""Decide which volumes a draining node moves next, and explain those that remain."""

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.moves.volume_moves import choose_target, describe_move, host_conflict
from consensus.state.queries.replicated_data.lookup import transfer_conflict
from consensus.state.queries.volume_transfers import BEFORE_SWITCH
from consensus.state.queries.volumes.groups import VolumeGroup, groups_on
from consensus.state.queries.volumes.links import move_conflict
from orca.model.ids import NodeId
from orca.model.nodes.placement import VolumeLeft


def next_drain_move(situation: SchedulingContext, node: NodeId) -> tuple[str, NodeId] | None:
    """Return the next volume to move and its target. Groups move one at a time, to limit the load on the disk."""
    moves = situation.state.volume_moves.values()
    if any(one.source == node and one.phase in BEFORE_SWITCH for one in moves):
        return None
    for group in _intact_groups(situation, node):
        target, _ = _destination(situation, group)
        if target is not None:
            return group.volumes[0].id, target
    return None


def volumes_left(situation: SchedulingContext, node: NodeId) -> tuple[VolumeLeft, ...]:
    """Return the volumes that a drain has yet to move from `node`, or whose replicas are not healthy elsewhere yet."""
    moves = [one for one in situation.state.volume_moves.values() if one.source == node and not one.phase.is_over]
    found = [VolumeLeft(volume=one.label, reason=describe_move(situation, one)) for one in moves]
    for group in _intact_groups(situation, node):
        if all(one.volume_ids.isdisjoint(group.volume_ids) for one in moves):
            target, reason = _destination(situation, group)
            label = ", ".join(one.label for one in group.volumes)
            found.append(VolumeLeft(volume=label, reason=reason or "waiting for its turn", is_stuck=target is None))
    return tuple(found)


def _intact_groups(situation: SchedulingContext, node: NodeId) -> list[VolumeGroup]:
    state = situation.state
    groups = (one for one in groups_on(state, node) if not transfer_conflict(state, one.volume_ids))
    return [group for group in groups if not any(node in state.volumes[one.id].lost for one in group.volumes)]


def _destination(situation: SchedulingContext, group: VolumeGroup) -> tuple[NodeId | None, str]:
    """A failed move is not retried until the next drain, because each attempt may stop the replicas."""
    record = situation.state.nodes[group.node]
    if group.node in situation.places.away:
        return None, f"{record.name} is unreachable"
    if conflict := move_conflict(situation.state, group.volume_ids, group.node) or host_conflict(situation, group):
        return None, conflict
    for move in situation.state.volume_moves.values():
        has_failed = record.drain is not None and move.failed_drain_ms == record.drain.since_ms
        if has_failed and move.source == group.node and move.volume_ids & group.volume_ids:
            return None, f"the move to {move.target_name} failed: {move.failure}"
    return choose_target(situation, group)
