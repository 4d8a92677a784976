"""The target's side of a transfer: pull the volumes into staging directories."""

import shutil
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import msgspec
import structlog
import trio

from consensus.state.records.volume_transfers import Transfer
from node.app_data.volumes.transfer import rsync
from node.app_data.volumes.transfer.changed_files import receive_changed
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.local_volumes import LocalVolume, check_copyable, disk_usage, on_disk
from node.app_data.volumes.transfer.messages import (
    Done,
    Flush,
    Freeze,
    ListChanged,
    Open,
    Opened,
    Request,
    Rsync,
    Thaw,
    read_done,
    read_opened,
)
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.stream_purpose import Purpose
from node.runtime.volume_directory import sync_file_system
from orca.errors import ConflictError, PeerProtocolError
from orca.model.units import WallMs, format_bytes

_log = structlog.get_logger("orca.storage")
RESERVE_BYTES: Final = 64 * 2**20
"""Left free for the node's own store, which may share the disk."""
SHORT_PASS_S: Final = 5.0
PASSES_MAX: Final = 5
_BY_CONTENT: Final = ("--checksum", "--timeout=0")
"""rsync is silent while it reads a large file. The mesh notices a peer that is gone."""


class Receiver:
    """One stream to the source. Its methods raise OrcaError.

    `since_ms` is a time on the source's clock: the staged copy has the contents of all files that last changed earlier.
    """

    def __init__(
        self, context: TransferContext, transfer: Transfer, frames: FrameStream, request: Open, opened: Opened
    ) -> None:
        self._context = context
        self._transfer = transfer
        self._frames = frames
        self.sizes_bytes = opened.sizes_bytes
        self._versions = (request.rsync_version, opened.rsync_version)
        self.parts = opened.parts
        self.identified = opened.identified
        self.total_bytes = sum(opened.sizes_bytes)
        self.received_bytes = 0
        self.since_ms = WallMs(0)
        self.volumes: list[LocalVolume] = []
        self._copies: list[Path] = []
        self._sparse_parts: tuple[int, ...] = ()

    async def stage(self, directory: str, generation: str) -> None:
        """Check that this node can take the volumes, and create their staging directories."""
        refs = {one.id: one for one in self._transfer.volumes}
        for part, size in zip(self.parts, self.sizes_bytes, strict=True):
            if part.volume not in refs or "/" in part.file or part.file == "..":
                raise PeerProtocolError(f"the source offers {part.volume}, which is not part of the transfer")
            volume = await self._context.volumes.create(refs[part.volume], part.storage)
            check_copyable(volume)
            if await on_disk(volume.directory.identity) == part.identity:
                raise ConflictError(f"both nodes use the same directory {volume.directory.path}; they share a host")
            if await on_disk(volume.directory.has_data):
                raise ConflictError(
                    f"{volume.directory.path} on {self._context.name} already has files; choose another node, or "
                    "move them away if nothing uses them"
                )
            copy = await on_disk(volume.directory.stage, directory, generation)
            self.volumes.append(volume)
            self._copies.append(copy)
            needed = size - (await disk_usage(copy) or 0) + RESERVE_BYTES
            if needed > (free := (await on_disk(shutil.disk_usage, copy)).free):
                raise ConflictError(
                    f"not enough space on {self._context.name} for volume {volume.ref.label}: "
                    f"{format_bytes(needed)} needed, {format_bytes(free)} free"
                )

    async def copy_live(self) -> None:
        """Copy while the files change, until another pass would not make the last one shorter."""
        before_s = float("inf")
        for _ in range(PASSES_MAX):
            began = trio.current_time()
            flushed, is_complete = await self._call(Flush()), True
            self._sparse_parts, received = flushed.sparse_parts, self.received_bytes
            for index in range(len(self.parts)):
                is_complete &= await self._mark_changed(index)
                result = await self._pull(index, is_in_place=True)
                if result.code and not result.is_partial:
                    raise result.error()
            # A changed file that this pass skipped is still marked as outdated.
            self.since_ms = flushed.at_ms if is_complete else self.since_ms
            await self.sync()  # or the last pass would have to wait for it
            took_s = trio.current_time() - began
            if took_s >= SHORT_PASS_S:
                size = self.received_bytes - received
                _log.info("volume copy pass ended", volume=self._transfer.label, bytes=size, seconds=round(took_s, 2))
            if took_s < SHORT_PASS_S or took_s > before_s / 2:
                break
            before_s = took_s

    async def copy_frozen(self, *, compares_contents: bool) -> WallMs:
        """Complete and verify the copy while nothing writes. It has everything written before the returned time.

        rsync verifies each file that it transfers. Afterwards all metadata is compared, and optionally all contents.
        """
        frozen = await self._call(Freeze())
        problem = ""
        for index in range(len(self.parts)):
            problem = problem or await self._complete(index, _BY_CONTENT if compares_contents else ())
        await self._call(Thaw())  # first, because a writer that has resumed explains any difference
        if problem:
            raise ConflictError(problem)
        return frozen.at_ms

    async def _complete(self, index: int, compare: tuple[str, ...]) -> str:
        """Make one copy equal to its source. Return why it is not, or empty."""
        if not await self._mark_changed(index):
            return f"cannot list all files of {self.volumes[index].ref.label} on the source"
        result = await self._pull(index, is_in_place=True)
        if result.code and not result.is_partial:
            raise result.error()
        if not result.code and not await self._difference(index, compare):
            return ""
        # Replace the files instead: one that is read-only or wrongly linked cannot be fixed in place.
        if (result := await self._pull(index, *compare)).code:
            return result.error().message
        return await self._difference(index, compare)

    async def sync(self) -> None:
        """Write the copies to disk."""
        for copy in self._copies:
            await on_disk(sync_file_system, copy)

    async def _difference(self, index: int, options: tuple[str, ...]) -> str:
        result = await self._pull(index, "--dry-run", "--itemize-changes", *options)
        if result.code:
            return result.error().message
        name = next(iter(result.output.splitlines()), "").partition(" ")[2].strip()
        return result.output and f"verification failed: the copy of {name} differs from the source"

    async def _mark_changed(self, index: int) -> bool:
        await self._send(ListChanged(part=index, since_ms=self.since_ms))
        await receive_changed(self._frames, self._copies[index])
        return read_done(await self._frames.receive(), self._transfer.source).is_complete

    async def _pull(self, index: int, *options: str, is_in_place: bool = False) -> rsync.RsyncResult:
        await self._send(Rsync(part=index))
        file = self.parts[index].file
        options += rsync.write_options(self._versions, is_in_place=is_in_place, is_sparse=index in self._sparse_parts)
        return await rsync.pull(self._frames, self._copies[index], options, file=file, on_data=self._count)

    def _count(self, chunk: bytes) -> None:
        self.received_bytes += len(chunk)

    async def _call(self, request: Request) -> Done:
        await self._send(request)
        return read_done(await self._frames.receive(), self._transfer.source)

    async def _send(self, request: Request) -> None:
        await self._frames.send((msgspec.msgpack.encode(request),))


@asynccontextmanager
async def open_receiver(context: TransferContext, transfer: Transfer) -> AsyncGenerator[Receiver]:
    """Connect to the source. Raises OrcaError."""
    request = Open(transfer=transfer.id, rsync_version=await rsync.installed_version())
    async with context.mesh.connect(transfer.source, Purpose.VOLUME) as frames:
        await frames.send((msgspec.msgpack.encode(request),))
        yield Receiver(context, transfer, frames, request, read_opened(await frames.receive(), transfer.source))
