"""Hold some of a pool's space back, for the work that frees more.

An app can take the last byte of a pool. Then no member's record can be stored, and without that no snapshot is added
or dropped.
"""

import math
import os
from pathlib import Path
from typing import Final

import structlog
import trio

from node.app_data.pool.space import MIB
from node.app_data.volumes.transfer.local_volumes import on_disk
from orca.errors import ConflictError

DATA_BYTES: Final = 4 * MIB
METADATA_BYTES: Final = 12 * MIB
"""btrfs keeps metadata apart from data, and many small files can use up only that. A rename needs several MiB."""
RENEWAL_S: Final = 60.0
_ATTRIBUTE_BYTES: Final = 3700
"""An extended attribute must fit into one block of metadata, and the smallest of those have 4 KiB."""

_log = structlog.get_logger("orca.storage")


class Reserve:
    """A file that only takes space. Each purpose has its own, because a running app may take what one releases."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._lock = trio.Lock()
        self.is_released = False
        self._renew_at = -math.inf

    async def release(self) -> None:
        """Give the space to the pool for a while. Raises ConflictError."""
        async with self._lock:
            self._renew_at = trio.current_time() + RENEWAL_S
            self.is_released = True
            await on_disk(self._file.unlink, missing_ok=True)

    def end_release(self) -> None:
        """Let the next `renew` take the space back."""
        self.is_released = False
        self._renew_at = -math.inf

    async def renew(self) -> None:
        """Take the space if the pool has it. After a release or an attempt, wait for `RENEWAL_S` first."""
        async with self._lock:
            if trio.current_time() < self._renew_at:
                return
            self._renew_at = trio.current_time() + RENEWAL_S
            self.is_released = False  # even if the file cannot be created, or a later undo would drop snapshots
            try:
                await on_disk(_create, self._file)
            except ConflictError as error:
                _log.warning("cannot hold space back in the pool; retrying", file=str(self._file), reason=error.message)


def _create(file: Path) -> None:
    """Create the file unless it exists. It gets its name last, so a file with that name has all the space."""
    if file.exists():
        return
    draft = file.with_suffix(".new")
    try:
        with draft.open("wb") as opened:
            os.posix_fallocate(opened.fileno(), 0, DATA_BYTES)
            for number in range(METADATA_BYTES // _ATTRIBUTE_BYTES):
                os.setxattr(opened.fileno(), f"user.reserve.{number}", bytes(_ATTRIBUTE_BYTES))
        draft.rename(file)
    finally:
        draft.unlink(missing_ok=True)
