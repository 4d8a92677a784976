"""Name the commands that bring back a service whose data is unreachable or lost, and what they lose. Never blocks."""

from collections.abc import Collection, Mapping

from consensus.scheduler.placement.feasible import check_static_fit
from consensus.scheduler.placement.node_snapshot import snapshot_nodes
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.backups import history_command, restore_hold, volume_backups
from consensus.state.queries.replicated_data.lookup import failover_group_of, group_of_service, replicated_data
from consensus.state.queries.volume_transfers import active_moves, barred_nodes, file_standbys_of
from consensus.state.queries.volumes.groups import owners
from consensus.state.queries.volumes.locations import data_nodes, slots_of
from consensus.state.queries.volumes.sharing import holder_name
from consensus.state.records.volumes import VolumeRecord
from orca.messages.times import format_time
from orca.model.failover.views import FAILOVER_SETTING
from orca.model.ids import NodeId, display_name
from orca.model.nodes.facts import NodeFacts
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import local_volumes


def recovery_advice(state: ClusterState, service: ServiceRecord, alive: Mapping[NodeId, NodeFacts]) -> str:
    """Return sentences about the first node whose data `service` waits for; empty if it waits for none.

    A replicated database reports its own problem, and so does a project with a standby to fail over to.
    """
    spec = service.spec
    if not alive or service.is_stopped or service.results or spec.is_global or is_run(spec):
        return ""
    if group_of_service(state, spec.id) is not None or restore_hold(state, spec.id):
        return ""
    for node, volumes in _unavailable(state, spec, alive).items():
        moves = active_moves(state, [volume.id for volume in volumes])
        if promotion := next((move for move in moves if move.standby), None):
            return f"The standby on {promotion.target_name} is being promoted; see `orca volume ls`."
        pool = failover_group_of(state, [volume.id for volume in volumes])
        if pool is not None and pool.owner == node and pool.hold and pool.standbys and pool.has_had_standby:
            return ""
        advice = _advice(state, spec, node, volumes, alive)
        could_fail_over = not spec.fails_over and spec.project not in state.project_copies
        if could_fail_over and not file_standbys_of(state, [volume.id for volume in volumes]):
            advice += f" Once it runs again, {FAILOVER_SETTING} lets it survive the next failure by itself."
        return advice
    return ""


def _unavailable(state: ClusterState, spec: ServiceSpec, alive: Collection[NodeId]) -> dict[NodeId, list[VolumeRecord]]:
    found: dict[NodeId, list[VolumeRecord]] = {}
    for slot in slots_of(spec):
        for volume in local_volumes(spec, slot):
            record, nodes = state.volumes.get(volume.id), data_nodes(state, spec, slot, volume)
            if record is not None and nodes and all(node not in alive or node in record.lost for node in nodes):
                waiting = found.setdefault(min(nodes), [])
                if record not in waiting:
                    waiting.append(record)
    return found


def _advice(
    state: ClusterState, spec: ServiceSpec, node: NodeId, volumes: list[VolumeRecord], alive: Mapping[NodeId, NodeFacts]
) -> str:
    name, labels = holder_name(state, volumes[0], node), ", ".join(volume.id for volume in volumes)
    is_down = node in state.nodes and node not in alive
    if is_down:
        opening = f"The data of {labels} is on {name}, and bringing that node back loses nothing. Otherwise"
    elif node in state.nodes:
        opening = f"The data of {labels} is missing on {name}; if its disk is not mounted, mount it. Otherwise"
        if restore := history_command(state, volumes[0].id):
            return f"{opening} run `{restore}`, which brings it back from the project's history."
    else:
        opening = f"The data of {labels} was on the removed node {name}. To go on,"
    copied = replicated_data(state, [volume.id for volume in volumes], node)
    for replicated in copied:
        for standby in replicated.successors(state.nodes):
            volume = next(volume.id for volume in volumes if volume.id in replicated.volumes)
            wait = "" if standby.node in alive else f" once {standby.node_name} is back"
            lost = "may lose the latest writes"
            if standby.data_at_ms is not None:
                lost = f"loses every write after {format_time(standby.data_at_ms)}"
            return (
                f"{opening} run `{replicated.takeover_command(volume)}`{wait}, which starts from the standby on "
                f"{standby.node_name} and {lost}."
            )
    if is_down:
        opening += f", only if it is gone for good, give up all of its volumes with `orca nodes rm {name} --force`, and"
    return f"{opening} {_restore_steps(state, spec, node, volumes, alive)}."


def _restore_steps(
    state: ClusterState, spec: ServiceSpec, node: NodeId, volumes: list[VolumeRecord], alive: Mapping[NodeId, NodeFacts]
) -> str:
    target, repository = _restore_node(state, spec, node, volumes, alive), state.known_backups.repository
    steps, unsaved = [], []
    for volume in volumes:
        backups = volume_backups(state, volume.id, node)
        backup = next((backup for backup in backups if backup.held_by is None or backup.held_by in alive), None)
        if backup is None:
            unsaved.append(volume.id)
            continue
        if repository is not None and backup.place == repository.settings.url:
            command = f"`orca backup restore --volume {volume.id} --on {target}`"
        else:
            command = (
                f"`orca backup restore FILE --on {target}` with the file of {volume.id} that `orca backup ls` names"
            )
        steps.append(f"run {command}, which loses every write after {format_time(backup.at_ms)}")
    if unsaved:
        steps.append(
            f"run `orca backup restore FILE --on {target}` if you have a backup of {', '.join(unsaved)}, which loses "
            f"the writes since; `orca start {display_name(spec.id)} --accept-empty` instead gives up all of that data"
        )
    return ", and ".join(steps)


def _restore_node(
    state: ClusterState, spec: ServiceSpec, node: NodeId, volumes: list[VolumeRecord], alive: Mapping[NodeId, NodeFacts]
) -> str:
    """Choose the node that had the data, else the one with the other volumes of the replica, else any that fits."""
    if node in alive and node in state.nodes:
        return state.nodes[node].name
    taken = {other for volume in volumes for other in (*owners(volume), *barred_nodes(state, volume.id))}
    restored = {other for volume in local_volumes(spec) for other in owners(state.volumes.get(volume.id))}
    sites = (site for site in snapshot_nodes(alive, state.nodes) if site.id not in taken and not site.ineligible_reason)
    ranked = sorted((site.id not in restored, site.facts.name) for site in sites if not check_static_fit(spec, site))
    return ranked[0][1] if ranked else "NODE"
