"""The state feed: stream committed entries to nodes outside the Raft group."""

import math
import random
from collections.abc import Callable, Iterable
from contextlib import AbstractAsyncContextManager
from typing import Final

import structlog
import trio
from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from consensus.feed import (
    Current,
    Cursor,
    FeedReader,
    Follow,
    Install,
    Learn,
    LocalLog,
    decode_feed,
    encode_feed,
    fed_for_s,
    is_fed,
)
from consensus.feed.divergence import contradicts, entry_checksum
from consensus.raft import EntriesLearned, SnapshotLearned
from consensus.raft.events import OutlineLearned
from node.cluster.replication.state_staleness import Freshness
from node.core.tasks.wakeup import Wakeup
from node.mesh.chunk_stream import ChunkStream
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.stream_purpose import Purpose
from orca.errors import NodeUnreachableError, OrcaError, PeerProtocolError
from orca.model.ids import LogIndex, NodeId, Term
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.group")
CURRENT_INTERVAL_S: Final = 1.0
SILENCE_S: Final = 5.0
"""A source sends a message every second and is dropped after this much silence."""
STALE_S: Final = 10.0
"""A source that is this stale is dropped if there is another."""
RETRY_S: Final = 1.0

Connect = Callable[[NodeId, Purpose], AbstractAsyncContextManager[FrameStream]]


class StateFeed:
    """Feed server and client. `connect` opens mesh streams; `others` returns candidate sources, live ones if known.

    `regrouped` is signalled when the leader or the members of the Raft group change.
    """

    def __init__(
        self,
        replica: ReplicaDriver,
        connect: Connect,
        clock: Clock,
        freshness: Freshness,
        *,
        others: Callable[[], Iterable[NodeId]],
        regrouped: Wakeup,
    ) -> None:
        self._regrouped = regrouped
        self._replica = replica
        self._connect = connect
        self._clock = clock
        self._freshness = freshness
        self._others = others
        self._fed_at: Instant | None = None
        self.source: NodeId | None = None
        """The current source; None while the leader replicates to this node directly."""

    def fed_age_s(self) -> float:
        """Return the time since the source confirmed that this node is up to date; infinite without a source."""
        return math.inf if self.source is None or self._fed_at is None else self._clock.now() - self._fed_at

    def age_s(self) -> float:
        """Return how stale this node's state may be."""
        contact_at = self._replica.raft.leader_contact_at
        if self._replica.is_leader and not self._replica.raft.is_in_doubt:
            self._freshness.heard(self._clock.now())
        elif contact_at is not None:
            self._freshness.heard(contact_at)
        return self._freshness.age_s(self._clock.now())

    @property
    def has_heard(self) -> bool:
        """Whether this node has heard from the Raft group or a feed source since startup."""
        return self._freshness.has_heard or self.age_s() == 0.0

    # ------------------------------------------------------------------------ serving

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Stream to one follower until it disconnects."""
        follow = decode_feed(await frames.receive())
        if not isinstance(follow, Follow):
            raise PeerProtocolError(f"expected a follow request from {peer}")
        cursor, source = Cursor(follow), LocalLog(lambda: self._replica.raft, lambda: self._replica.applied_index)
        while True:
            if cursor.index == follow.after:
                if self._report_other_history(peer, follow):
                    return  # entries or a snapshot would overwrite that history, before anything has set it aside
                if contradicts(self._replica.raft, follow):
                    await frames.send((encode_feed(replace(self._current(), has_diverged=True)),))
                    return
            message = cursor.next(source)
            if message is not None:
                await ChunkStream(frames, peer, SILENCE_S).send(encode_feed(message))
                continue
            await frames.send((encode_feed(self._current()),))
            with trio.move_on_after(CURRENT_INTERVAL_S):
                await self._replica.wait_applied(LogIndex(max(cursor.index, self._replica.applied_index) + 1))

    def _report_other_history(self, peer: NodeId, follow: Follow) -> bool:
        """Return whether the reader's outline proves it to be of another history, and tell Raft if so."""
        raft = self._replica.raft
        if follow.outline is None or follow.epoch != raft.epoch or not raft.is_contradicted_by(follow.outline):
            return False
        self._replica.learn(OutlineLearned(node=peer, epoch=follow.epoch, outline=follow.outline))
        return True

    def _current(self) -> Current:
        raft = self._replica.raft
        return Current(
            epoch=raft.epoch,
            commit_index=self._replica.applied_index,
            age_ms=round(self.age_s() * 1000),
            term=raft.term,
            leader=raft.leader,
        )

    # ---------------------------------------------------------------------- following

    async def follow(self) -> None:
        """Follow a source whenever no leader replicates to this node, until cancelled."""
        last: NodeId | None = None
        while True:
            heard = self._regrouped.count
            if is_fed(self._replica.raft, self._clock.now()):
                self.source = None
                last = self._replica.raft.leader
                await self._regrouped.wait(heard, fed_for_s(self._replica.raft, self._clock.now()))
                continue
            if not (sources := list(self._others())):
                self.source = None
                await trio.sleep(RETRY_S)
                continue
            # The link to the node that has just fallen silent may be broken, and trying it again takes many seconds.
            source = random.choice([node for node in sources if node != last] or sources)
            last = source
            try:
                await self._follow(source)
            except OrcaError as error:
                _log.debug("lost the state feed source", source=source, reason=error.message)
                await trio.sleep(random.uniform(RETRY_S / 4, RETRY_S))

    async def _follow(self, source: NodeId) -> None:
        raft = self._replica.raft
        last = raft.commit_index  # a node that has just started has yet to apply its log
        reader = FeedReader(raft.epoch, last, raft.term_of(last) or Term(0))
        follow = replace(reader.follow(), checksum=entry_checksum(raft, last), outline=raft.outline)
        async with self._connect(source, Purpose.INTENT) as frames:
            self.source = source
            await frames.send((encode_feed(follow),))
            known = (raft.term, raft.leader)
            # A log that has been discarded meanwhile needs everything again, from a new stream.
            while self._replica.raft is raft and not is_fed(raft, self._clock.now()):
                with trio.move_on_after(SILENCE_S) as scope:
                    batch = await frames.receive_some()
                if scope.cancelled_caught or not batch:
                    raise NodeUnreachableError(f"{source} stopped sending")
                for payload in batch:
                    known = await self._handle(source, reader, payload, known)

                # A node that was away is stale until its snapshot is complete, which is not the source's fault.
                is_stale = self._freshness.age_s(self._clock.now()) > STALE_S and reader.follow().partial is None
                if is_stale and len(list(self._others())) > 1:
                    raise NodeUnreachableError(f"{source} is stale")

    async def _handle(
        self, source: NodeId, reader: FeedReader, payload: bytes, known: tuple[Term, NodeId | None]
    ) -> tuple[Term, NodeId | None]:
        """Handle one feed message and wait until it is applied, which applies backpressure to the source."""
        news = reader.read(decode_feed(payload))
        match news:
            case Learn(entries=entries):
                term, leader = known
                self._replica.learn(EntriesLearned(epoch=reader.epoch, term=term, entries=entries, leader=leader))
                await self._wait(entries[-1].index)
            case Install(epoch=epoch, snapshot=snapshot):
                self._replica.learn(SnapshotLearned(epoch=epoch, snapshot=snapshot))
                await self._wait(snapshot.meta.last_index)
            case Current(has_diverged=True):
                if news.leader == source:
                    event = EntriesLearned(epoch=news.epoch, term=news.term, entries=(), contradicted_by=source)
                    self._replica.learn(replace(event, source_commit_index=news.commit_index))
                raise PeerProtocolError(f"the log of {source} contradicts that of this node")
            case Current():
                if self._replica.applied_index >= news.commit_index:
                    self._freshness.heard(self._clock.now(), news.age_ms / 1000)
                    self._fed_at = Instant(self._clock.now() - news.age_ms / 1000)
                has_forgotten = news.leader is not None and self._replica.leader is None  # after reloading its log
                if (news.term, news.leader) != known or has_forgotten:
                    event = EntriesLearned(epoch=news.epoch, term=news.term, entries=(), leader=news.leader)
                    self._replica.learn(event)
                return news.term, news.leader
        return known

    async def _wait(self, index: LogIndex) -> None:
        with trio.move_on_after(SILENCE_S) as scope:
            await self._replica.wait_applied(index)
        if scope.cancelled_caught:
            raise PeerProtocolError(f"entry {index} was received but not applied; restarting the feed")
