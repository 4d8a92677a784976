"""The repository as a drill sees it, and a restore that has not begun yet."""

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from node.app_data.backups.repository.catalog import ResticSnapshot
from node.app_data.backups.repository.restic import Restic
from orca.errors import ConflictError

_READS: Final = frozenset({"cat", "dump", "find", "list", "ls", "restore", "snapshots"})


def drill_error() -> ConflictError:
    """Return the error for a write to the repository."""
    return ConflictError("this cluster is a drill, which only reads the repository that it was restored with")


class ReadOnlyRestic(Restic):
    """Starts only the commands that are known to write nothing, not even a lock."""

    def _start(self, arguments: Sequence[str], *args: Any, **kwargs: Any) -> Any:
        if arguments[0] not in _READS or "--no-lock" not in arguments:
            raise drill_error()
        return super()._start(arguments, *args, **kwargs)

    async def writes_of(self, cluster: str) -> dict[str, float]:
        """Return the start of each snapshot whose tags name `cluster`, in seconds since the epoch, by restic's ID."""
        listed = await self._output("snapshots", "--json", "--no-lock")
        return {
            snapshot.id: snapshot.time.timestamp()
            for snapshot in msgspec.json.decode(listed, type=list[ResticSnapshot] | None) or ()
            if any(cluster in tag for tag in snapshot.tags or ())
        }
