"""Decide which replicas a verification starts, on which parts of a backup, and where. Never blocks."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from consensus.scheduler.placement.feasible import check_static_fit
from consensus.scheduler.placement.node_snapshot import NodeSnapshot
from consensus.state.cluster import ClusterState
from consensus.state.queries.backups import item_name
from consensus.state.queries.volumes.locations import data_nodes
from node.app_data.backups.coverage import holders
from node.app_data.backups.repository.catalog import Manifest, Part
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeAvailability
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.volumes.storage import local_volumes, pinned_volumes


class Trial(NamedTuple):
    """One replica. `home` has its real data, and `missing` are the volumes that it writes and the backup lacks."""

    spec: ServiceSpec
    slot: int
    parts: tuple[Part, ...]
    missing: tuple[str, ...]
    home: NodeId


def trials(state: ClusterState, backup: Manifest) -> Iterator[Trial]:
    """Yield a trial for each replica that writes data of its own."""
    for _, record in sorted(state.services.items()):
        spec = record.spec
        for slot, node in () if is_run(spec) else _replicas(state, spec):
            found = {
                one.id: backup.volume(one.id, item_name(state, state.volumes[one.id], node))
                for one in local_volumes(spec, slot)
                if one.id in state.volumes
            }
            missing = tuple(one.id for one in pinned_volumes(spec, slot) if not found.get(one.id))
            yield Trial(spec, slot, tuple(filter(None, found.values())), missing, node)


def _replicas(state: ClusterState, spec: ServiceSpec) -> list[tuple[int, NodeId]]:
    found: dict[tuple[str, NodeId], tuple[int, NodeId]] = {}
    for slot in range(max(1, spec.instances)):  # any member of a replicated Postgres may be its primary
        for volume in (one for one in pinned_volumes(spec, slot) if one.id in state.volumes):
            for node in sorted(data_nodes(state, spec, slot, volume) & {*holders(state, state.volumes[volume.id])}):
                found.setdefault((volume.id, node), (slot, node))
    return list(dict.fromkeys(found.values()))


def why_not_started(spec: ServiceSpec) -> str:
    """Return why only the files of a service are checked; empty if it can be started."""
    if spec.runtime is not RuntimeKind.DOCKER:
        return "it is a Wasm module"
    return "it is a job" if spec.is_job or spec.schedule is not None else ""


def trial_node(trial: Trial, nodes: Sequence[NodeSnapshot]) -> NodeSnapshot | None:
    """Choose a member, since only those can read the secrets: one without the real data, on the same architecture."""
    architectures = {one.facts.architecture for one in nodes if one.id == trial.home}
    return min(
        (one for one in nodes if one.record is not None and one.record.role is NodeRole.MEMBER),
        key=lambda one: (
            one.facts.architecture not in architectures,
            one.id == trial.home,
            one.availability is not NodeAvailability.ACTIVE,
            check_static_fit(trial.spec, one) is not None,
        ),
        default=None,
    )
