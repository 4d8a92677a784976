"""The source's side of a simulated transfer."""

from collections import Counter
from typing import Final

import msgspec

from consensus.scheduler.moves.volume_moves import Runs, may_have_started, runs_of_users, unfinished_users
from consensus.state.queries.volume_transfers import BEFORE_SWITCH
from consensus.state.queries.volumes.groups import owners
from consensus.state.records.volume_transfers import FileStandbyRecord, MoveRecord
from node.runtime.volume_identity import Fingerprint, is_same_volume
from orca.errors import ConflictError, NodeUnreachableError, NotAvailableError, OrcaError
from orca.model.ids import NodeId
from orca.model.volumes.views import MovePhase
from simulations.nodes.container_engine import Container
from simulations.nodes.volumes.context import POLL_S, WAKE_S, Steps, TransferContext, situation_of
from simulations.nodes.volumes.databases import Pause
from simulations.nodes.volumes.stream import Request, Response, Stream, Verb

PULL_S: Final = 0.15
"""Mean duration of one pass over a volume."""


class _Session(msgspec.Struct):
    transfer: str
    peer: NodeId
    stream: Stream
    pause: Pause | None = None
    runs: Runs | None = None
    generations: dict[str, int] = {}


class Sender:
    """Serves transfers. `sessions` counts the open streams of each."""

    def __init__(self, context: TransferContext) -> None:
        self.sessions = Counter[str]()
        self._context = context

    def serve(self, peer: NodeId, stream: Stream) -> Steps[None]:
        """Serve one stream. Writers that it paused resume when it ends."""
        try:
            first = msgspec.msgpack.decode((yield from stream.receive()), type=Request)
        except NodeUnreachableError:
            return
        session = _Session(first.name, peer, stream)
        self.sessions[session.transfer] += 1
        try:
            yield from self._context.read_barrier()
            self._identify(session)
            stream.send(Response())
            while True:
                request = msgspec.msgpack.decode((yield from stream.receive()), type=Request)
                stream.send((yield from self._handle(session, request)))
        except NodeUnreachableError, NotAvailableError:
            stream.close()  # the target retries after either
        except OrcaError as error:
            stream.send(Response(error=error.message))
        self._resume(session)
        self.sessions[session.transfer] -= 1

    def _transfer(self, session: _Session) -> MoveRecord | FileStandbyRecord:
        state, node = self._context.state, self._context.node
        move = state.volume_moves.get(session.transfer)
        found = move if move is not None and move.phase in BEFORE_SWITCH else state.standbys.get(session.transfer)
        if found is None or (found.source, found.target) != (node, session.peer):
            raise ConflictError("the transfer has ended")
        for volume in found.volumes:
            if node not in owners(state.volumes.get(volume.id)):
                raise ConflictError(f"volume {volume.label} is no longer here")
            if node in state.volumes[volume.id].lost:
                raise ConflictError(f"volume {volume.label} is lost")
        return found

    def _identify(self, session: _Session) -> None:
        context = self._context
        for volume in self._transfer(session).volumes:
            found = context.disk.fingerprint(volume.id)
            if not is_same_volume(context.state.volumes[volume.id].fingerprint(context.node), found):
                raise ConflictError(f"volume {volume.label} is missing, or another one has taken its place")
            session.generations[volume.id] = Fingerprint.parse(found).generation

    def _handle(self, session: _Session, request: Request) -> Steps[Response]:
        context, transfer = self._context, self._transfer(session)
        at_ms = context.daemon.wall()
        if request.verb is Verb.PULL:
            return (yield from self._pull(request.name))
        if request.verb is Verb.THAW:
            yield from self._thaw(session, transfer)
        elif isinstance(transfer, MoveRecord):
            yield from self._wait_until_stopped(session)
            yield from self._record_copy()
            yield from self._check_still(session, transfer)
        else:
            context.stated(at_ms)
            yield from self._record_copy()
            yield from self._pause(session, transfer)
        return Response(at_ms=at_ms)

    def _pull(self, volume: str) -> Steps[Response]:
        disk = self._context.disk
        before = disk.live.get(volume)
        if before is None:
            raise ConflictError(f"volume {volume} is missing")
        yield from self._context.step(PULL_S)
        return Response(writes=before.writes, is_torn=before.is_torn or disk.live.get(volume) != before)

    def _wait_until_stopped(self, session: _Session) -> Steps[None]:
        context = self._context
        while True:
            move = self._transfer(session)
            is_switching = isinstance(move, MoveRecord) and move.phase is MovePhase.SWITCHING
            if is_switching and not unfinished_users(situation_of(context.daemon), context.node, move.volume_ids):
                return
            yield POLL_S if is_switching else WAKE_S

    def _record_copy(self) -> Steps[None]:
        yield from self._context.step()
        self._context.disk.check_space()
        self._context.disk.served_at = self._context.state.revision

    def _pause(self, session: _Session, standby: FileStandbyRecord) -> Steps[None]:
        context = self._context
        session.runs = self._runs(standby)
        runs = {one.allocation: one.run for one in (yield from self._writers(standby))}
        session.pause = Pause(runs, context.daemon.world.now + standby.pause_max_ms / 1000)
        yield from self._check_still(session, standby)
        context.databases.pauses[standby.id] = session.pause

    def _thaw(self, session: _Session, transfer: MoveRecord | FileStandbyRecord) -> Steps[None]:
        yield from self._check_still(session, transfer)
        if session.runs is not None and may_have_started(session.runs, self._runs(transfer)):
            raise ConflictError("a replica started or stopped during the last pass")
        databases = self._context.databases
        paused = [one for one in databases.users(transfer.volume_ids) if databases.is_paused(one)]
        if session.pause is not None and len(paused) < len(session.pause.runs):
            raise ConflictError("cannot keep the writers paused")
        self._resume(session)

    def _runs(self, transfer: MoveRecord | FileStandbyRecord) -> Runs:
        return runs_of_users(situation_of(self._context.daemon), self._context.node, transfer.volume_ids)

    def _resume(self, session: _Session) -> None:
        pauses = self._context.databases.pauses
        if session.pause is not None and pauses.get(session.transfer) is session.pause:
            del pauses[session.transfer]

    def _check_still(self, session: _Session, transfer: MoveRecord | FileStandbyRecord) -> Steps[None]:
        for one in (yield from self._writers(transfer)):
            if session.pause is None or one.allocation not in session.pause.runs:
                raise ConflictError(f"container {one.allocation} still writes to the volume")
        for volume, generation in session.generations.items():
            if Fingerprint.parse(self._context.disk.fingerprint(volume)).generation != generation:
                raise ConflictError(f"volume {volume} was replaced during the transfer")

    def _writers(self, transfer: MoveRecord | FileStandbyRecord) -> Steps[list[Container]]:
        yield from self._context.step()
        if not self._context.daemon.host.engine.is_available:
            raise ConflictError("the engine does not answer")
        return self._context.databases.users(transfer.volume_ids)
