"""Persistent record of finished jobs, so that they do not run again after a restart."""

from typing import Final

import msgspec

from node.store.lmdb_environment import Environment
from node.store.transaction import Database, ReadView, WriteView
from orca.errors import UNREADABLE, StoreCorruptError
from orca.model.ids import AllocationId
from orca.model.replicas.allocation import AllocationStatus

_PREFIX: Final = b"ended/"
_AFTER: Final = b"ended0"
_decoder = msgspec.msgpack.Decoder(AllocationStatus)


class FinishedJobs:
    """The final statuses of allocations that completed or failed permanently."""

    def __init__(self, environment: Environment) -> None:
        self._environment = environment

    def load(self) -> dict[AllocationId, AllocationStatus]:
        """Return all stored statuses. Raises StoreCorruptError rather than risk running a job twice."""

        def read(view: ReadView) -> dict[AllocationId, AllocationStatus]:
            return {
                AllocationId(key.removeprefix(_PREFIX).decode()): _decoder.decode(value)
                for key, value in view.scan(Database.LOCAL, _PREFIX, _AFTER)
            }

        try:
            return self._environment.read(read)
        except UNREADABLE as error:
            raise StoreCorruptError(f"cannot read the record of a finished job: {error}") from error

    async def keep(self, status: AllocationStatus) -> None:
        """Store an allocation's final status. Raises StoreFullError."""

        def write(view: WriteView) -> None:
            view.put(Database.LOCAL, _PREFIX + status.allocation.encode(), msgspec.msgpack.encode(status))

        await self._environment.write(write)

    async def forget(self, allocation: AllocationId) -> None:
        """Delete the status of an allocation that the cluster has removed."""

        def write(view: WriteView) -> None:
            view.delete(Database.LOCAL, _PREFIX + allocation.encode())

        await self._environment.write(write)
