"""Force a new quorum manually, and discard a log that a newer epoch has superseded."""

import math
from collections.abc import Callable, Iterable, Mapping
from typing import Final

import msgspec
import structlog
import trio

from consensus.driver import ReplicaDriver
from consensus.raft import EntriesLearned, epoch_number, next_epoch
from consensus.state.commands import BeginEpoch
from consensus.state.records import AuditRecord
from consensus.subgroup import RecoveryStatus, objections, recovery_status
from node.core.event_identity import Record
from node.core.wakeup import Wakeup
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.rpc import ask_all, exchange
from node.mesh.stream_purpose import Purpose
from orca.clock_rng_ids import Clock, IdSource, Rng
from orca.errors import ConflictError, NotAvailableError, OrcaError, PeerProtocolError, StoreFullError
from orca.model.event import EventKind, Severity
from orca.model.ids import LogIndex, NodeId, RequestId

_log = structlog.get_logger("orca.group")
STATUS_TIMEOUT_S: Final = 3.0
LEAD_DEADLINE_S: Final = 15.0
RETRY_S: Final = 5.0
COMPARE_INTERVAL_S: Final = 1.0
CHANGES_SHOWN: Final = 5
QUERIES_MAX: Final = 16
"""Concurrent status queries."""

_encoder = msgspec.msgpack.Encoder()
_read: Final = reader(msgspec.msgpack.Decoder(RecoveryStatus), "log status")


class QuorumRecovery:
    """Quorum recovery. `alive` returns the other live nodes.

    `set_aside` archives the log to a file, clears the store and returns the file's path; it blocks, and raises
    StoreFullError without side effects. `changed` is signalled when the leader or the live nodes change.
    """

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        replica: ReplicaDriver,
        mesh: Mesh,
        clock: Clock,
        rng: Rng,
        ids: IdSource,
        *,
        alive: Callable[[], Iterable[NodeId]],
        set_aside: Callable[[], str],
        record: Record,
        changed: Wakeup,
    ) -> None:
        self._replica = replica
        self._mesh = mesh
        self._clock = clock
        self._rng = rng
        self._ids = ids
        self._alive = alive
        self._set_aside = set_aside
        self._record = record
        self._changed = changed
        self._outranked_by: int | None = None
        self._is_outranked = trio.Event()
        self._is_recovering = False

    # ------------------------------------------------------------------------- server

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Report this node's log position and leader contact."""
        await frames.send((_encoder.encode(self._log_status()),))

    def _log_status(self) -> RecoveryStatus:
        return recovery_status(self._replica.raft, self._clock.now())

    # ----------------------------------------------------------- forcing a new quorum

    async def recover(self, name_of: Callable[[NodeId], str], *, is_forced: bool) -> None:
        """Continue from this node's log as the only voter, and return once it leads.

        Raises ConflictError listing all objections, or StoreFullError without side effects. `is_forced` overrides the
        objections that are not final.
        """
        if self._is_recovering:
            raise ConflictError("a quorum recovery is already running on this node")
        self._is_recovering = True
        try:
            await self._check(name_of, is_forced=is_forced)
            raft = self._replica.raft
            epoch = next_epoch(raft.epoch, self._rng)
            voters = ", ".join(map(name_of, raft.membership.voters))
            await self._replica.force_new_quorum(epoch)
            self._record(
                EventKind.GROUP_RECOVERED,
                f"quorum recovered from this node's log, epoch {epoch_number(epoch)}; previous voters: {voters}",
                Severity.WARNING,
            )
            await self._begin_epoch(epoch_number(epoch))
        finally:
            self._is_recovering = False

    async def _check(self, name_of: Callable[[NodeId], str], *, is_forced: bool) -> None:
        alive = sorted(self._alive())
        answers = await self._query_peers(alive)
        against = objections(
            self._log_status(),
            self._replica.raft.membership,
            alive,
            answers.values(),
            set(alive) - set(answers),
            name_of,
        )
        if any(one.is_final for one in against):
            raise ConflictError("cannot recover the quorum: " + "; ".join(one.message for one in against))
        if against and not is_forced:
            raise ConflictError(
                "cannot recover the quorum: "
                + "; ".join(one.message for one in against)
                + ". Use --force to recover anyway"
            )

    async def _query_peers(self, nodes: Iterable[NodeId]) -> dict[NodeId, RecoveryStatus]:
        """Return the log status of the nodes that respond in time."""
        limiter = trio.CapacityLimiter(QUERIES_MAX)

        async def ask(node: NodeId) -> RecoveryStatus:
            async with limiter:
                try:
                    payload = await exchange(self._mesh, node, Purpose.STANDING, None, STATUS_TIMEOUT_S)
                    return read_log_status(payload, node)
                except OrcaError as error:
                    _log.info("failed to query a node's log status", node=node, reason=error.message)
                    raise

        return await ask_all(nodes, ask, STATUS_TIMEOUT_S)

    async def _begin_epoch(self, number: int) -> None:
        command = BeginEpoch(
            epoch=number, at_ms=self._clock.wall(), request_id=RequestId(self._ids.fresh()), actor="recovery"
        )
        with trio.move_on_after(LEAD_DEADLINE_S):
            while True:
                try:
                    outcome = await self._replica.propose(command, deadline_s=LEAD_DEADLINE_S)
                except StoreFullError:
                    raise
                except OrcaError as error:
                    _log.debug("failed to begin the new epoch; retrying", reason=error.message)
                    await trio.sleep(0.1)
                    continue
                if outcome.error:
                    _log.warning("new epoch rejected", reason=outcome.message)
                return
        raise NotAvailableError(
            f"this node is now the only voter of epoch {number}, but did not become leader within "
            f"{LEAD_DEADLINE_S:g} s; see `orca quorum` and the node's log"
        )

    # ---------------------------------------------------- discarding a superseded log

    def outranked(self, epoch: int) -> None:
        """Note that the quorum was recovered without this node. Does not block."""
        self._outranked_by = epoch
        self._is_outranked.set()

    async def compare_epochs(self) -> None:
        """While this node leads, check each peer that appears for a newer epoch, until cancelled.

        A sole voter that was offline during a recovery would otherwise never find out: neither leader follows the
        other, and the cluster stays split.
        """
        met: set[NodeId] = set()
        while True:
            heard = self._changed.count
            here = set(self._alive()) if self._replica.is_leader else set()
            answers = await self._query_peers(sorted(here - met))
            met = here & (met | answers.keys())
            for one in answers.values():
                if one.epoch > self._replica.raft.epoch:
                    self._replica.learn(EntriesLearned(epoch=one.epoch, term=one.last_term, entries=()))
            await trio.sleep(COMPARE_INTERVAL_S)  # batch bursts of changes
            await self._changed.wait(heard, math.inf if met == here else RETRY_S)

    async def run(self) -> None:
        """Whenever a newer epoch appears, archive this node's log and follow the new group, until cancelled."""
        while True:
            while self._outranked_by is None:
                await self._is_outranked.wait()
                self._is_outranked = trio.Event()
            await self._discard_log(self._outranked_by)

    async def _discard_log(self, epoch: int) -> None:
        kept: list[str] = []
        cause = f"the quorum was recovered without this node (epoch {epoch_number(epoch)})"
        raft = self._replica.raft
        if epoch == raft.epoch and raft.is_voter:
            cause = "this node's data directory was rolled back to when it was the only voter"
        elif epoch == raft.epoch:
            cause = "the only voter's data directory was rolled back, and it went on without changes that this node has"

        def forget() -> None:
            if not kept:  # a retry after the store was cleared has nothing to archive
                kept.append(self._set_aside())

        audit = dict(self._replica.state.audit)
        is_done = False
        while not is_done:
            try:
                await self._replica.start_blank(forget, epoch)
                is_done = True
            except (StoreFullError, ConflictError) as error:
                _log.error("failed to archive the superseded Raft log", reason=error.message)
                await trio.sleep(RETRY_S)
        if self._outranked_by == epoch:
            self._outranked_by = None  # cleared last, so that a restarted `run` retries after a failure
        self._record(
            EventKind.GROUP_OUTRANKED,
            f"{cause}; its old log is archived in {kept[0]}, and it now follows the new Raft group",
            Severity.ERROR,
        )
        if audit:
            await self._report_discarded(audit, kept[0])

    async def _report_discarded(self, audit: Mapping[LogIndex, AuditRecord], archive: str) -> None:
        """Wait for the state of the new group, and report the changes in the old `audit` log that it lacks."""
        while self._outranked_by is None:
            try:
                await self._replica.read_barrier()
                break
            except OrcaError:
                await trio.sleep(COMPARE_INTERVAL_S)

        if lost := discarded_changes(audit, self._replica.state.audit):
            shown = "; ".join(f"{change.action} {change.subject} by {change.actor}" for change in lost[-CHANGES_SHOWN:])
            message = f"acknowledged changes were discarded ({len(lost)} in all, archived in {archive}): {shown}"
            self._record(EventKind.GROUP_DISCARDED, message, Severity.ERROR)


def discarded_changes(old: Mapping[LogIndex, AuditRecord], new: Mapping[LogIndex, AuditRecord]) -> list[AuditRecord]:
    """Return the successful changes that only the `old` audit log has, apart from those that `new` has trimmed."""
    first = min(new, default=0)
    return [
        change for index, change in old.items() if index >= first and change.result == "ok" and new.get(index) != change
    ]


def read_log_status(payload: bytes, node: NodeId) -> RecoveryStatus:
    """Decode the log status of `node`. Raises PeerProtocolError if it is invalid or names another node."""
    standing = _read(payload, node)
    if standing.node != node:
        raise PeerProtocolError(f"{node} claims to be {standing.node}")
    return standing
