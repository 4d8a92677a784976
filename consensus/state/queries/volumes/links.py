"""Protect a Docker volume that a service uses under another ID, as after a project was renamed."""

from collections.abc import Iterable

from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.lookup import failover_group_of, member_groups
from consensus.state.queries.volumes.writers import engine_name_of, held_data, linked_writers
from orca.model.ids import NodeId, ServiceId, display_name


def removal_conflict(state: ClusterState, volume: str) -> str:
    """Return why the files of one of Orca's own volumes must not be deleted; empty if no other ID uses them."""
    record = state.volumes.get(volume)
    if record is not None and (record.path or record.engine_name):
        return ""
    return _describe(state, volume, linked_writers(state, volume))


def move_conflict(state: ClusterState, volumes: Iterable[str], source: NodeId) -> str:
    """Return why these volumes must stay on `source`; empty if no service there uses one under another ID."""
    for volume in sorted(volumes):
        name = engine_name_of(state, volume)
        users = [
            service
            for service in linked_writers(state, volume)
            if any(
                name in one.names and source in (one.nodes or {source})
                for one in held_data(state, state.services[service])
            )
        ]
        if users:
            return f"{_describe(state, volume, users)}; a move would leave that behind"
    return ""


def relink_conflict(state: ClusterState, volume: str, path: str, engine_name: str | None) -> str:
    """Return why `volume` must not get this path or Docker name: it could be given a standby's outdated copy."""
    record = state.volumes.get(volume)
    is_relinked = engine_name is not None and record is not None and engine_name != record.engine_name
    if is_relinked and failover_group_of(state, (volume,)) is not None:
        return f"volume {volume} fails over with its project; deploy without `failover` before you change its name"
    for group in member_groups(state):
        for own in filter(state.volumes.__contains__, group.volumes):
            is_same = path == state.volumes[own].path if path else engine_name == engine_name_of(state, own)
            if engine_name is not None if own == volume else is_same:
                return (
                    f"volume {own} has a copy on each member of the replicated database {display_name(group.service)}; "
                    "give this service a path or volume name of its own, and copy the data with a dump if needed"
                )
    return ""


def _describe(state: ClusterState, volume: str, users: list[ServiceId]) -> str:
    names = ", ".join(map(display_name, users))
    return names and f"volume {volume} is Docker volume {engine_name_of(state, volume)}, which is in use by {names}"
