"""API calls for cluster backups."""

import os
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO, Final

import trio

from orca.client.backup_repository import RepositoryCalls
from orca.client.call_group import CallGroup, open_stream
from orca.client.node_discovery import NodeAddress
from orca.client.retrying_caller import Caller
from orca.client.typed_streams import SSE_SILENCE_S, Guarded
from orca.errors import InvalidRequestError
from orca.model.backups.views import BackupsReply, RecoveryKeyRequest
from orca.model.ids import RequestId

DISCARD_S: Final = 5.0


class BackupCalls(CallGroup):
    """Backup operations; see `NodeClient.about_backups`."""

    def __init__(self, address: NodeAddress, caller: Caller, new_request_id: Callable[[], RequestId]) -> None:
        super().__init__(caller, new_request_id)
        self._address = address
        self.repository = RepositoryCalls(caller)

    async def list(self) -> BackupsReply:
        """Return the scheduled backups and the recipient they are encrypted to."""
        return await self._call("GET", "/v1/backups", BackupsReply)

    async def use_key(self, recipient: str) -> BackupsReply:
        """Encrypt future backups to the public key `recipient`."""
        return await self._write("PUT", "/v1/backups/key", BackupsReply, RecoveryKeyRequest(recipient=recipient))

    @asynccontextmanager
    async def create(self) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream a new backup. The iterator raises NodeUnreachableError if the stream is cut off."""
        async with open_stream(self._caller, "POST", "/v1/backups") as stream:
            yield Guarded(stream.chunks(idle_timeout_s=SSE_SILENCE_S), self._address)


async def write_atomically(
    path: Path, pieces: AsyncIterator[bytes], limiter: trio.CapacityLimiter | None = None
) -> int:
    """Write `pieces` to `path` atomically, readable only by the owner. Return the size.

    Raises InvalidRequestError if the file cannot be written; errors from `pieces` propagate. A hung file system does
    not block cancellation. The worker threads use `limiter`.
    """
    in_thread = partial(trio.to_thread.run_sync, abandon_on_cancel=True, limiter=limiter)
    part = _PartialFile(path)
    size = 0
    try:
        await in_thread(part.open)
        async for piece in pieces:
            await in_thread(part.write, piece)
            size += len(piece)
        await in_thread(part.finish)
    except OSError as error:
        raise InvalidRequestError(f"cannot write {path}: {error.strerror or error}") from error
    finally:
        if not part.is_whole:
            with trio.move_on_after(DISCARD_S, shield=True):
                await in_thread(part.discard)
    return size


class _PartialFile:
    """A temporary file that is renamed when complete. All methods block.

    They take a lock, because a thread abandoned on a hung file system may resume at any time.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._part = path.with_name(path.name + ".part")
        self._file: IO[bytes] | None = None
        self._turn = threading.Lock()
        self.is_whole = False

    def open(self) -> None:
        """Create the file, replacing any left by an interrupted attempt."""
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        with self._turn:
            self._part.unlink(missing_ok=True)
            self._file = os.fdopen(os.open(self._part, flags, 0o600), "wb")

    def write(self, piece: bytes) -> None:
        """Append `piece`."""
        assert self._file is not None, "the file is open"
        with self._turn:
            self._file.write(piece)

    def finish(self) -> None:
        """Sync the file and rename it."""
        assert self._file is not None, "the file is open"
        with self._turn:
            self._file.flush()
            os.fsync(self._file.fileno())
            self._file.close()
            self._part.rename(self._path)
            self.is_whole = True

    def discard(self) -> None:
        """Delete the file if possible, unless it was completed."""
        with self._turn:
            if self._file is None or self.is_whole:
                return
            with suppress(OSError):
                self._file.close()
            with suppress(OSError):
                self._part.unlink(missing_ok=True)
