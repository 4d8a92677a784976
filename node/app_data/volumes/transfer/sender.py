"""The source's side of a transfer: serve the volumes to the one node that the state names as their target."""

from collections import Counter
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final, assert_never

import msgspec
import trio

from consensus.scheduler.moves.volume_moves import Runs, may_have_started, runs_of_users, unfinished_users
from consensus.state.queries.volume_transfers import BEFORE_SWITCH
from consensus.state.queries.volumes.groups import allocations_using, outermost, owners
from consensus.state.queries.volumes.locations import describe_replacement
from consensus.state.records.volume_transfers import FileStandbyRecord, MoveRecord, VolumeRef
from node.app_data.backups.restore_locks import RestoreLocks
from node.app_data.volumes.transfer import rsync
from node.app_data.volumes.transfer.changed_files import send_changed
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.local_volumes import LocalVolume, check_copyable, disk_usage, on_disk
from node.app_data.volumes.transfer.messages import (
    Done,
    Flush,
    Freeze,
    ListChanged,
    Open,
    Opened,
    Part,
    Rsync,
    Thaw,
    read_request,
)
from node.app_data.volumes.transfer.ownership_check import OwnershipCheck
from node.app_data.volumes.transfer.writer_pause import WriterPause
from node.mesh.length_prefixed_stream import FrameStream
from node.runtime.bind_source_inspection import PathKind, inspect_path
from node.runtime.volume_directory import sync_file_system
from node.runtime.volume_identity import Fingerprint
from orca.errors import ConflictError, NodeUnreachableError, OrcaError, PeerProtocolError
from orca.model.ids import NodeId, ProjectName, display_name
from orca.model.spec.service import RuntimeKind
from orca.model.volumes.views import MovePhase

if TYPE_CHECKING:
    from node.runtime.docker.volume.paths import ContainerMount

STOP_TIMEOUT_S: Final = 600.0


@dataclass
class _Session:
    transfer: str
    peer: NodeId
    frames: FrameStream
    volumes: list[LocalVolume]
    parts: list[Part]
    pause: AsyncExitStack
    paused: set[str] = field(default_factory=set)
    runs: Runs | None = None

    def place(self, index: int) -> tuple[Path, str]:
        """Return the directory of a part, and the name of its only file if it is one."""
        if not 0 <= index < len(self.parts):
            raise PeerProtocolError(f"the transfer has no part {index}")
        path, file = self.volumes[index].directory.path, self.parts[index].file
        return (path.parent if file else path), file

    async def respond(self, response: Opened | Done) -> None:
        """Send a response."""
        await self.frames.send((msgspec.msgpack.encode(response),))


class Sender:
    """Serves transfers. `sessions` counts the open streams of each."""

    def __init__(
        self, context: TransferContext, ownership: OwnershipCheck, pause: WriterPause, restores: RestoreLocks
    ) -> None:
        self._context = context
        self._ownership = ownership
        self._pause = pause
        self._restores = restores
        self.sessions = Counter[str]()

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Serve one stream. Writers that it paused resume when it ends, however that happens."""
        first = read_request(await frames.receive(), peer)
        if not isinstance(first, Open):
            raise PeerProtocolError("a volume transfer must be opened first")
        self.sessions[first.transfer] += 1
        try:
            async with AsyncExitStack() as pause:
                session = await self._open(first, peer, frames, pause)
                while True:
                    await self._handle(session)
        except NodeUnreachableError:
            return  # the target has closed the stream
        except OrcaError as error:
            raise type(error)(f"on {self._context.name}: {error.message}") from error
        finally:
            self.sessions -= Counter((first.transfer,))

    def _transfer(self, name: str, peer: NodeId) -> MoveRecord | FileStandbyRecord:
        """Return a transfer from this node to `peer`, or raise ConflictError if it must not go on."""
        state, node = self._context.state, self._context.node
        move = state.volume_moves.get(name)
        found = move if move is not None and move.phase in BEFORE_SWITCH else state.standbys.get(name)
        if found is None or (found.source, found.target) != (node, peer):
            raise ConflictError("the transfer has ended")
        for volume in found.volumes:
            record = state.volumes.get(volume.id)
            project, _, short = volume.id.partition("/")
            if record is None or node not in owners(record) or record.engine_name != volume.engine_name:
                raise ConflictError(f"volume {volume.label} is no longer here; set up its copy again")
            if node in record.lost:
                raise ConflictError(f"volume {volume.label} is lost")
            if self._restores.is_incomplete(ProjectName(project), short):
                raise ConflictError(f"volume {volume.label} is being restored")
        return found

    async def _open(self, request: Open, peer: NodeId, frames: FrameStream, pause: AsyncExitStack) -> _Session:
        await self._context.replica.read_barrier()
        transfer, version = self._transfer(request.transfer, peer), await rsync.installed_version()
        found = [pair for ref in outermost(transfer.volumes) for pair in await self._existing(ref)]
        # After the parts are described: from here on, `_check_still` notices a directory that is replaced.
        identified = tuple([ref.id for ref in transfer.volumes if await self._identify(ref)])
        volumes, parts = [one for one, _ in found], [part for _, part in found]
        for ref in outermost(transfer.volumes):
            if ref.id in identified and all(part.volume != ref.id for part in parts):
                raise ConflictError(f"volume {ref.label} was replaced during the transfer")
        session = _Session(transfer.id, peer, frames, volumes, parts, pause)
        if foreign := [one.name for one in await self._writers(session) if one.allocation is None]:
            raise ConflictError(f"container {foreign[0]}, which Orca does not manage, writes to the volume; stop it")
        sizes = [await disk_usage(one.directory.path) or 0 for one in session.volumes]
        await session.respond(
            Opened(parts=tuple(parts), sizes_bytes=tuple(sizes), identified=identified, rsync_version=version)
        )
        return session

    async def _identify(self, ref: VolumeRef) -> bool:
        """Return whether the volume is known to be the recorded one. Raises ConflictError if it is known not to be."""
        context = self._context
        record = context.state.volumes.get(ref.id)
        known = "" if record is None else record.fingerprint(context.node)
        if not await context.volumes.is_recorded_data(ref, context.state, context.node):
            raise ConflictError(describe_replacement(context.state, ref.id, context.node))
        return Fingerprint.parse(known).has_marks

    async def _existing(self, ref: VolumeRef) -> list[tuple[LocalVolume, Part]]:
        """Return the places that have the volume; none if no replica has created it yet."""
        found = []
        for volume in await self._context.volumes.find(ref):
            check_copyable(volume)
            info = await inspect_path(str(volume.directory.path))
            if info.kind in {PathKind.SPECIAL, PathKind.HIDDEN}:
                raise ConflictError(f"{volume.directory.path} is not a file or directory that the node can read")
            if info.exists:
                file = volume.directory.path.name if info.kind is PathKind.FILE else ""
                identity = await on_disk(volume.directory.identity)
                found.append((volume, Part(volume=ref.id, storage=volume.storage, file=file, identity=identity)))
        return found

    async def _handle(self, session: _Session) -> None:
        request = read_request(await session.frames.receive(), session.peer)
        transfer = self._transfer(session.transfer, session.peer)
        done = Done(at_ms=self._context.clock.wall())
        match request:
            case Open():
                raise PeerProtocolError("the volume transfer is already open")
            case Rsync():
                await rsync.serve(session.frames, session.place(request.part)[0])
                return
            case Flush():
                for volume in session.volumes:
                    await on_disk(sync_file_system, volume.directory.path)
                sparse = [at for at, one in enumerate(session.volumes) if await rsync.has_holes(one.directory.path)]
                done = Done(at_ms=done.at_ms, sparse_parts=tuple(sparse))
            case ListChanged():
                is_complete = await send_changed(session.frames, *session.place(request.part), request.since_ms)
                done = Done(at_ms=done.at_ms, is_complete=is_complete)
            case Freeze():
                await self._freeze(session, transfer)
            case Thaw():
                await self._thaw(session, transfer)
            case _:
                assert_never(request)
        await session.respond(done)

    async def _freeze(self, session: _Session, transfer: MoveRecord | FileStandbyRecord) -> None:
        if isinstance(transfer, MoveRecord):
            await self._wait_until_stopped(session)
            await self._ownership.record_copy()
            await self._check_still(session)
            return
        state = self._context.state
        for one in allocations_using(state, self._context.node, transfer.volume_ids):
            if state.spec_of(one).runtime is RuntimeKind.WASM:
                raise ConflictError(f"{display_name(one.service)} is a Wasm service, which cannot be paused")
        await self._ownership.record_copy()
        session.runs = self._runs(transfer)
        writers = await self._writers(session)
        session.paused = {one.container for one in writers if one.allocation is not None}
        await self._check_still(session)
        await session.pause.enter_async_context(self._pause.paused(transfer.id, writers, transfer.pause_max_ms / 1000))

    async def _thaw(self, session: _Session, transfer: MoveRecord | FileStandbyRecord) -> None:
        await self._check_still(session)
        if session.runs is not None and may_have_started(session.runs, self._runs(transfer)):
            raise ConflictError("a replica started or stopped during the last pass")
        await session.pause.aclose()

    def _runs(self, transfer: MoveRecord | FileStandbyRecord) -> Runs:
        return runs_of_users(self._context.replica.situation(), self._context.node, transfer.volume_ids)

    async def _wait_until_stopped(self, session: _Session) -> None:
        context, names = self._context, ""
        with trio.move_on_after(STOP_TIMEOUT_S):
            while True:
                seen, move = context.observed.changes, self._transfer(session.transfer, session.peer)
                users = unfinished_users(context.replica.situation(), context.node, move.volume_ids)
                if isinstance(move, MoveRecord) and move.phase is MovePhase.SWITCHING and not users:
                    return
                names = ", ".join(sorted({display_name(one.service) for one in users}))
                await context.observed.wait_change(seen)
        raise ConflictError(f"{names or 'the replicas'} did not stop within {STOP_TIMEOUT_S / 60:g} minutes")

    async def _check_still(self, session: _Session) -> None:
        """Raise ConflictError if a container could write, or if a directory has been replaced."""
        if running := [one.name for one in await self._writers(session) if one.container not in session.paused]:
            raise ConflictError(f"container {running[0]} still writes to the volume")
        for volume, part in zip(session.volumes, session.parts, strict=True):
            is_gone = part.file and not await on_disk(volume.directory.path.is_file)
            if is_gone or (not part.file and await on_disk(volume.directory.identity) != part.identity):
                raise ConflictError(f"volume {volume.ref.label} was replaced during the transfer")

    async def _writers(self, session: _Session) -> list[ContainerMount]:
        return [one for one in await self._context.volumes.users(session.volumes) if one.is_writable]
