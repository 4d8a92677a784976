"""Compare the `standby` settings of services with the standbys that exist."""

from collections.abc import Iterator

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.volume_transfers import active_moves, file_standbys_of
from consensus.state.queries.volumes.groups import VolumeGroup, groups_on
from consensus.state.tables.services import declares_file_standby
from orca.model.replicas.allocation import DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.volumes.views import StandbyRequest


def declaring_service(state: ClusterState, group: VolumeGroup) -> ServiceRecord | None:
    """Return the service whose `standby` applies to `group`: the first, if several share its volumes."""
    return next((state.services[one] for one, _ in group.replicas if state.services[one].spec.standby), None)


def file_standby_changes(state: ClusterState) -> Iterator[tuple[str, StandbyRequest]]:
    """Yield the volumes whose standby is missing or differs from its setting, each with the request that corrects it.

    A standby is never removed here: that deletes a copy of the data, which takes an explicit command.
    """
    declaring = [one.id for one in state.service_table.where(declares_file_standby)]
    replicas = (one for service in declaring for one in state.allocations_of(service))
    for node in sorted({one.node for one in replicas if one.desired is DesiredStatus.RUNNING} & state.nodes.keys()):
        for group in groups_on(state, node):
            record = declaring_service(state, group)
            if record is None or record.spec.standby is None or active_moves(state, group.volume_ids):
                continue
            wanted = record.spec.standby
            to = None if wanted.to in {node, state.nodes[node].name} else wanted.to  # as after a promotion
            is_met = any(
                one.target in state.nodes
                and to in {None, one.target, state.nodes[one.target].name}
                and (one.interval_ms, one.pause_max_ms)
                == (round(wanted.every_s * 1000), round(wanted.max_pause_s * 1000))
                for one in file_standbys_of(state, group.volume_ids, node)
            )
            if not is_met and record.rollout.state is RolloutState.COMPLETED:
                request = StandbyRequest(source=node, to=to, interval_s=wanted.every_s, pause_max_s=wanted.max_pause_s)
                yield group.volumes[0].id, request
