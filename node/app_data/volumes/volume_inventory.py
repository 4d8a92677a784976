"""Ask every live node which volumes it has and how large they are."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

import msgspec
import trio

from consensus.state.queries.access.preview_names import is_within
from consensus.state.queries.volumes.groups import owners, reference
from consensus.state.records.volume_transfers import VolumeRef
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.local_volumes import LocalVolume, disk_usage, on_disk
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc
from node.mesh.stream_purpose import Purpose
from orca.errors import ConflictError, RuntimeUnavailableError
from orca.model.ids import NodeId, ProjectName

SIZES_S: Final = 4.0
"""A volume that is not measured by then is listed without a size."""
TIMEOUT_S: Final = 8.0


class InventoryRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Asks about one `volume`, or about all volumes of `projects`; empty means all."""

    volume: str = ""
    projects: tuple[ProjectName, ...] = ()


class FoundVolume(msgspec.Struct, frozen=True, kw_only=True):
    """A volume on one node. `containers` use it without belonging to Orca.

    It `is_lost` if it no longer has its recorded fingerprint, and `is_empty` if it is known to have no contents. These
    three are set only if the request names the volume.
    """

    size_bytes: int | None = None
    containers: tuple[str, ...] = ()
    is_lost: bool = False
    is_empty: bool = False


type Inventory = dict[NodeId, dict[str, FoundVolume]]
"""By node, then by volume. A node that did not respond is absent."""

_read_request: Final = reader(msgspec.msgpack.Decoder(InventoryRequest), "volume inventory request")
_read_response: Final = reader(msgspec.msgpack.Decoder(dict[str, FoundVolume]), "volume inventory")


class VolumeInventory:
    """Inventory server and client. `others` returns the other live nodes."""

    def __init__(self, context: TransferContext, others: Callable[[], Iterable[NodeId]]) -> None:
        self._context = context
        self._others = others
        self._rpc = Rpc(
            context.mesh, Purpose.VOLUME_LIST, self._list, _read_request, _read_response, timeout_s=TIMEOUT_S
        )
        self.serve = self._rpc.serve

    async def collect(self, request: InventoryRequest) -> Inventory:
        """Return the volumes of every node that responds in time."""
        return await self._rpc.call_all((self._context.node, *self._others()), request)

    async def _list(self, _peer: NodeId, request: InventoryRequest) -> dict[str, FoundVolume]:
        return await list_local_volumes(self._context, request)


async def list_local_volumes(
    context: TransferContext, request: InventoryRequest, within_s: float = SIZES_S
) -> dict[str, FoundVolume]:
    """Return this node's volumes, with the sizes that can be measured in time."""
    state = context.state
    deadline = trio.current_time() + within_s
    exact = {one.engine_name for one in state.volumes.values() if one.engine_name}
    own = await context.volumes.own_volumes()
    refs = {name: VolumeRef(id=name) for name, docker_name in own.items() if docker_name not in exact}
    for record in state.volumes.values():
        if context.node in owners(record) or record.location(context.node) is not None:
            refs[record.id] = reference(record)
        elif record.engine_name:
            refs.pop(record.id, None)  # not the volume that the name stands for
    found = {}
    for name, ref in sorted(refs.items()):
        project = ProjectName(name.partition("/")[0])
        if request.volume in {"", name} and is_within(state, request.projects, project):
            found[name] = FoundVolume()
            with trio.move_on_at(deadline), suppress(RuntimeUnavailableError, ConflictError):
                if request.volume and name in state.volumes:
                    found[name] = FoundVolume(
                        is_lost=not await context.volumes.is_recorded_data(ref, state, context.node)
                    )
                volumes = await context.volumes.find(ref)
                users = await context.volumes.users(volumes) if request.volume else ()
                foreign = tuple(one.name for one in users if one.allocation is None)
                found[name] = msgspec.structs.replace(found[name], containers=foreign)
                if request.volume:
                    is_empty = await on_disk(_are_empty, volumes)
                    found[name] = msgspec.structs.replace(found[name], is_empty=is_empty)
                paths = [one.directory.path for one in volumes if one.docker is None or one.docker.is_plain]
                sizes = [size for path in paths if (size := await disk_usage(path)) is not None]
                found[name] = msgspec.structs.replace(found[name], size_bytes=sum(sizes) if sizes else None)
    return found


def _are_empty(places: Iterable[LocalVolume]) -> bool:
    """Return whether none of a volume's places has contents. One that this node cannot read may. Blocks."""
    for place in places:
        is_readable = place.docker is None or (place.docker.is_plain and place.is_accessible)
        if not is_readable or place.directory.has_contents():
            return False
    return True
