"""`GET /v1/volumes`: list volumes with their mounts and locations."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from consensus.state.cluster import ClusterState
from consensus.state.records import VolumeRecord
from node.api.permissions import VIEWER, Permission, Scope
from node.api.query_param_types import ReadQuery
from node.api.routing import Call, NoBody, route
from node.core.state_freshness import StateReader
from orca.model.ids import ProjectName, ServiceId
from orca.model.storage import Volume, volumes_of
from orca.model.volume_view import VolumeLocationView, VolumeMountView, VolumesReply, VolumeView


@dataclass(frozen=True)
class VolumeListEndpoints:
    """The route that lists volumes from the replicated state."""

    state: Callable[[], ClusterState]
    reader: StateReader

    @route(
        "GET",
        "/v1/volumes",
        Permission(VIEWER, Scope.LIST),
        summary="List volumes, the services that mount them and the nodes that hold them",
        tag="backups",
        reply=VolumesReply,
        query=ReadQuery,
    )
    async def list_volumes(self, call: Call[ReadQuery, NoBody]) -> VolumesReply:
        visible = tuple(one for one in volume_views(self.state()) if call.caller.can_access(one.project))
        return VolumesReply(observation=self.reader.observation(), volumes=visible)


def volume_views(state: ClusterState) -> Iterator[VolumeView]:
    """Yield every volume that a service mounts or that has a recorded location."""
    users: dict[str, dict[tuple[ServiceId, str], Volume]] = {}
    for service in state.services.values():
        for slot in range(max(service.spec.replicas, 1)):  # each replica has its own image volumes
            for volume in volumes_of(service.spec, slot):
                users.setdefault(volume.id, {})[service.id, volume.mount.target] = volume
    for volume_id in sorted(users.keys() | state.volumes.keys()):
        project, _, name = volume_id.partition("/")
        mounts = users.get(volume_id, {})
        record = state.volumes.get(volume_id) or VolumeRecord(id=volume_id, homes=())
        yield VolumeView(
            project=ProjectName(project),
            name=name,
            path=next((one.path for one in mounts.values()), record.path),
            is_shared=any(one.mount.shared for one in mounts.values()),
            mounts=tuple(
                VolumeMountView(service=user, target=target, read_only=mounts[user, target].mount.read_only)
                for user, target in sorted(mounts)
            ),
            locations=_locations(state, record),
        )


def _locations(state: ClusterState, record: VolumeRecord) -> tuple[VolumeLocationView, ...]:
    found = {
        one.node: VolumeLocationView(node=one.node, node_name=one.node_name, lost_at_ms=one.lost_at_ms)
        for one in record.locations
    }
    for home in record.homes:  # a cluster on schema 1 records only these
        node = state.nodes.get(home.node)
        found.setdefault(home.node, VolumeLocationView(node=home.node, node_name=node.name if node else home.node))
    return tuple(found.values())
