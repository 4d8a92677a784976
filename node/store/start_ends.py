"""When the start of each replica ended. A restarted daemon adopts replicas whose start it has not seen."""

from collections.abc import Mapping
from typing import Final

import msgspec

from node.store.lmdb_environment import Environment
from node.store.transaction import Database
from orca.errors import UNREADABLE
from orca.model.ids import AllocationId
from orca.model.units import WallMs

_KEY: Final = b"start-ends"


def load_start_ends(environment: Environment) -> dict[AllocationId, WallMs]:
    """Return the stored times; none if the record is damaged, because the node can estimate them."""
    record = environment.read(lambda view: view.get(Database.LOCAL, _KEY))
    try:
        return {} if record is None else msgspec.msgpack.decode(record, type=dict[AllocationId, WallMs])
    except UNREADABLE:
        return {}


async def save_start_ends(environment: Environment, ends: Mapping[AllocationId, WallMs]) -> None:
    """Replace the stored times. Raises StoreFullError."""
    record = msgspec.msgpack.encode(ends)
    await environment.write(lambda view: view.put(Database.LOCAL, _KEY, record))
