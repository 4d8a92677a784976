"""Force a new quorum, and discard a log that a newer epoch has superseded.

An operator forces one after the quorum is lost. A leader does so by itself if a restored voter has left the cluster
with two histories (`consensus.raft.divergence`). Every other node then archives its log and gets the leader's.
"""

import math
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Final

import msgspec
import structlog
import trio

from consensus.driver import ReplicaDriver
from consensus.failover.ownership import is_owned_in
from consensus.raft import EntriesLearned, epoch_number, next_epoch
from consensus.raft.events import OutlineLearned
from consensus.raft.log_outline import LogOutline
from consensus.state.commands import BeginEpoch
from consensus.state.records.access import AuditRecord
from consensus.subgroup import RecoveryStatus, objections, recovery_status
from node.core.monitoring.event_identity import Record
from node.core.state.proposer import raise_if_rejected
from node.core.tasks.wakeup import Wakeup
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.rpc import ask_all, exchange
from node.mesh.stream_purpose import Purpose
from orca.errors import ConflictError, NotAvailableError, OrcaError, PeerProtocolError, StoreFullError
from orca.model.events import EventKind, Severity
from orca.model.ids import LogIndex, NodeId, RequestId
from orca.timing.clock_rng_ids import Clock, IdSource, Rng

_log = structlog.get_logger("orca.group")
STATUS_TIMEOUT_S: Final = 3.0
LEAD_DEADLINE_S: Final = 15.0
RETRY_S: Final = 5.0
COMPARE_INTERVAL_S: Final = 1.0
OWNERS_WAIT_S: Final = 10.0
"""How long the nodes of the winning history have to elect the projects' owners among themselves."""
CHANGES_SHOWN: Final = 5
QUERIES_MAX: Final = 16
"""Concurrent status queries."""

_encoder = msgspec.msgpack.Encoder()
_read: Final = reader(msgspec.msgpack.Decoder(RecoveryStatus), "log status")


class QuorumRecovery:
    """Quorum recovery. `alive` returns the other live nodes.

    `set_aside` archives the log to a file, clears the store and returns the file's path; it blocks, and raises
    StoreFullError without side effects. `changed` is signalled when the leader or the state changes.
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
            epoch = self._next_epoch()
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

    def _next_epoch(self) -> int:
        return next_epoch(self._replica.raft.epoch, self._rng, used_number=self._replica.state.epoch)

    def _epoch_command(self, number: int) -> BeginEpoch:
        request_id = RequestId(self._ids.fresh())
        return BeginEpoch(epoch=number, at_ms=self._clock.wall(), request_id=request_id, actor="recovery")

    async def _begin_epoch(self, number: int) -> None:
        command = self._epoch_command(number)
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

    # ----------------------------------------------------- outranking another history

    async def keep_one_history(self) -> None:
        """Force a new quorum whenever this node leads and meets a log of another history, until cancelled."""
        while True:
            heard = self._changed.count
            peer = self._replica.raft.contradicted_by
            if peer is None:
                await self._changed.wait(heard)
                continue

            try:
                await self._outrank_history(peer)
            except OrcaError as error:
                _log.warning("failed to supersede another history; retrying", node=peer, reason=error.message)
                await trio.sleep(RETRY_S)

    async def _outrank_history(self, peer: NodeId) -> None:
        # The state's epoch begins first. The other history's nodes then see no state in which their own versions of a
        # failover group, or their fencing tokens, could pass for current ones.
        epoch = self._next_epoch()
        number = epoch_number(epoch)
        raise_if_rejected(await self._replica.propose(self._epoch_command(number)))
        await self._wait_for_owners(number)

        # Only a leader that a quorum still follows has all that its own history has committed.
        await self._replica.read_barrier()
        if self._replica.raft.contradicted_by is None:
            return  # the next leader will meet that history too

        record = self._replica.state.nodes.get(peer)
        name = peer if record is None else record.name
        self._record(
            EventKind.GROUP_DISCARDED,
            "the cluster had two histories, because a voter was restored from an image; it went on without changes "
            f"that {name} had, and that node's log and volume data are set aside (epoch {number})",
            Severity.ERROR,
        )
        await self._replica.force_new_quorum(epoch)

    async def _wait_for_owners(self, number: int) -> None:
        """Wait until every project has an owner again. Data of the other history could otherwise win the election."""
        with trio.move_on_after(OWNERS_WAIT_S):
            while not all(is_owned_in(group, number) for group in self._replica.state.failover.values()):
                await self._changed.wait(self._changed.count)

    # ---------------------------------------------------- discarding a superseded log

    def outranked(self, epoch: int) -> None:
        """Note that the quorum was recovered without this node. Does not block."""
        self._outranked_by = epoch
        self._is_outranked.set()

    async def compare_epochs(self) -> None:
        """While this node leads, check each peer that appears for a newer epoch or another history, until cancelled.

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
                elif one.outline is not None:
                    self._replica.learn(OutlineLearned(node=one.node, epoch=one.epoch, outline=one.outline))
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
        outline = raft.outline
        state_epoch = self._replica.state.epoch
        is_done = False
        while not is_done:
            if epoch < self._replica.raft.epoch:  # this node has just forced a higher one, and the others follow it
                self._outranked_by = None
                return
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
        await self._wait_for_new_state()
        self._report_discarded(audit, kept[0])
        await self._leave_epoch_behind(state_epoch, outline)

    async def _wait_for_new_state(self) -> None:
        while self._outranked_by is None:
            try:
                await self._replica.read_barrier()
                return
            except OrcaError:
                await trio.sleep(COMPARE_INTERVAL_S)

    async def _leave_epoch_behind(self, state_epoch: int, discarded: LogOutline) -> None:
        """Raise the state's epoch if the `discarded` history had reached it too, as when both forced a quorum.

        This node's members of failover groups would otherwise ignore the versions that they have already stored.
        """
        while self._outranked_by is None and self._replica.state.epoch <= state_epoch:
            if not self._replica.raft.outline.contradicts(discarded):
                return
            with suppress(OrcaError):
                await self._replica.propose(self._epoch_command(state_epoch + 1))
                return
            await trio.sleep(RETRY_S)

    def _report_discarded(self, audit: Mapping[LogIndex, AuditRecord], archive: str) -> None:
        """Report the changes in the old `audit` log that the state of the new group lacks."""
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
