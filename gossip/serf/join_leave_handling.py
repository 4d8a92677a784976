"""Serf membership: applies SWIM's reports and peers' intents, and drives reconnection and reaping."""

from collections.abc import Callable
from typing import Final

from gossip.codec import CodecError
from gossip.codec.serf_frames import decode_tags, encode_serf
from gossip.serf.coalesce import MemberCoalescer
from gossip.serf.config import SerfConfig
from gossip.serf.coordinates import Coordinates
from gossip.serf.effects import Rejoin, SavedPeer, StatusChanged
from gossip.serf.lamport_clock import LamportClock
from gossip.serf.member_table import IntentResult, Members, MemberStatus, SerfMember, StatusChange
from gossip.serf.outbox import Outbox
from gossip.serf.queries import Identity
from gossip.serf.reconnect import Reconnector
from gossip.serf.swim_member_interface import MemberView
from gossip.swim_and_serf_messages import JoinIntent, LeaveIntent, SerfState
from orca.errors import NotFoundError
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Rng

SAVED_PEERS_MAX: Final = 1024
_NEVER: Final = Instant(float("inf"))


class Membership:
    """The member clock, the member table, and all operations on them."""

    def __init__(
        self, own: Identity, config: SerfConfig, rng: Rng, outbox: Outbox, coordinates: Coordinates, now: Instant
    ) -> None:
        self.clock = LamportClock()
        self.members = Members()
        self.is_leaving = False
        """Whether this node is leaving, in which case leave intents about it are not refuted."""
        self._own = own
        self._config = config
        self._outbox = outbox
        self._coordinates = coordinates
        self._reconnector = Reconnector(rng)
        self._reap_at = Instant(now + config.reap_interval_s)
        self._prune_at: dict[str, Instant] = {}
        self._to_save: tuple[SavedPeer, ...] | None = None
        self._coalescer: MemberCoalescer | None = None
        if config.member_coalesce_s > 0:
            self._coalescer = MemberCoalescer(config.member_coalesce_s, config.member_quiet_s)
        member = self.members.join(own.node, own.address, own.tags, own.version, now)
        assert member is not None, "cannot add the local node to an empty table"
        self._notify(StatusChange.JOINED, member, now)

    @property
    def others_alive(self) -> int:
        """The number of other members that are alive."""
        own = self.members.get(self._own.node)
        return self.members.count(MemberStatus.ALIVE) - (own is not None and own.status is MemberStatus.ALIVE)

    @property
    def group_size(self) -> int:
        """The number of members that broadcasts must reach: all except those that left."""
        return len(self.members) - self.members.count(MemberStatus.LEFT)

    def departed(self) -> list[SerfMember]:
        """Return the members that left, sorted by name."""
        return self.members.in_status(MemberStatus.LEFT)

    def status_times(self) -> dict[str, int]:
        """Return the Lamport time of each member's status, as a push/pull reports it.

        A push/pull cannot say that a member is leaving, so the receiver takes that member's time for a join. The time
        just before the leave is sent instead, or the receiver would ignore the leave intent when it arrives.
        """
        times = {member.node: member.status_ltime for member in self.members}
        for member in self.members.in_status(MemberStatus.LEAVING):
            times[member.node] = max(member.status_ltime - 1, 0)
        return times

    def joined(self, view: MemberView, now: Instant) -> None:
        """Handle a member that SWIM found alive."""
        known = self.members.get(view.node)
        if known is not None and view.node == self._own.node and known.status is MemberStatus.ALIVE:
            return  # the local node was added at startup
        member = self.members.join(view.node, view.address, self._tags_of(view), view.version, now)
        if member is None:
            self._outbox.drop("member_table_full")
            return
        self._reconnector.remove(view.node)
        self._reconnector.remove_at(view.address)
        self._notify(StatusChange.JOINED, member, now)

    def updated(self, view: MemberView, now: Instant) -> None:
        """Handle a change to a member's tags, address or version."""
        known = self.members.get(view.node)
        tags = self._tags_of(view)
        if known is None or (known.tags, known.address, known.version) == (tags, view.address, view.version):
            return
        member = self.members.update(view.node, view.address, tags, view.version)
        assert member is not None, "member is not in the table"
        self._notify(StatusChange.UPDATED, member, now)

    def retagged(self, now: Instant) -> None:
        """Handle a change to the local tags."""
        member = self.members.update(self._own.node, self._own.address, self._own.tags, self._own.version)
        if member is not None:
            self._notify(StatusChange.UPDATED, member, now)

    def left(self, view: MemberView, now: Instant, *, is_graceful: bool) -> None:
        """Handle a member that SWIM declared dead or left."""
        change = self.members.leave(view.node, now, is_graceful=is_graceful)
        if change is None:
            return
        kind, member = change
        self._coordinates.forget(member.node)
        if kind is StatusChange.FAILED and member.node != self._own.node:
            self._reconnector.add(member.node, member.address, now)
        self._notify(kind, member, now)

    def leave_intent(self, intent: LeaveIntent, now: Instant) -> bool:
        """Apply a leave intent and return whether to rebroadcast it."""
        if not self._is_credible(intent.ltime):
            return False
        self.clock.witness(intent.ltime)
        own = self.members.get(self._own.node)
        if intent.node == self._own.node and not self.is_leaving:
            if own is not None and intent.ltime > own.status_ltime:  # from an earlier run, or a mistake
                self.announce_join(now)
            return False
        verdict = self.members.leave_intent(intent, now)
        self._apply_intent_result(verdict, now)
        return verdict.is_news

    def join_intent(self, intent: JoinIntent, now: Instant) -> bool:
        """Apply a join intent and return whether to rebroadcast it."""
        if not self._is_credible(intent.ltime):
            return False
        self.clock.witness(intent.ltime)
        return self.members.join_intent(intent, now).is_news

    def rebroadcast(self, node: str, encoded: bytes) -> None:
        """Rebroadcast an intent about `node`, replacing any older queued one."""
        self._outbox.intents.put(node, encoded)

    def announce_join(self, now: Instant) -> None:
        """Broadcast a join intent that is newer than any leave intent about this node."""
        intent = JoinIntent(ltime=self.clock.stamp(), node=self._own.node)
        self.members.join_intent(intent, now)
        self.rebroadcast(intent.node, encode_serf(intent))

    def announce_leave(self, now: Instant, on_done: Callable[[], None]) -> None:
        """Broadcast a leave intent. Call `on_done` when that finishes, or immediately if there are no peers."""
        self.is_leaving = True
        intent = LeaveIntent(ltime=self.clock.stamp(), node=self._own.node)
        self.members.leave_intent(intent, now)
        if self.others_alive:
            self._outbox.intents.put(intent.node, encode_serf(intent), on_done)
        else:
            on_done()

    def force_leave(self, node: str, now: Instant, *, is_prune: bool) -> None:
        """Mark a failed member as left; raise NotFoundError if it is unknown."""
        if self.members.get(node) is None:
            names = ", ".join(member.node for member in self.members.in_status(MemberStatus.FAILED)) or "none"
            raise NotFoundError(f"no member is named {node!r}; failed members: {names}")
        intent = LeaveIntent(ltime=self.clock.stamp(), node=node, is_prune=is_prune)
        self._apply_intent_result(self.members.leave_intent(intent, now), now)
        if self.others_alive:
            self.rebroadcast(node, encode_serf(intent))

    def merge(self, state: SerfState, now: Instant) -> None:
        """Merge a peer's view, left members first so that their times are applied in the right order.

        A left member's leave time is not sent. It follows its last known status, so that time plus one is used.
        """
        departed = dict.fromkeys(state.left_members)
        for node in departed:
            self.leave_intent(LeaveIntent(ltime=state.status_ltimes.get(node, 0) + 1, node=node), now)
        for node, ltime in state.status_ltimes.items():
            if node not in departed:
                self.join_intent(JoinIntent(ltime=ltime, node=node), now)

    def reconnect_to(self, peers: tuple[SavedPeer, ...], now: Instant) -> None:
        """Reconnect to the peers saved before a restart."""
        self._to_save = None
        for peer in peers[:SAVED_PEERS_MAX]:
            if peer.node != self._own.node and peer.address != self._own.address:
                self._reconnector.add(peer.node, peer.address, now, is_urgent=True)

    def peers_to_save(self) -> tuple[SavedPeer, ...]:
        """Return the peers to reconnect to after a restart: live ones first, then lost ones."""
        if self._to_save is None:
            self._to_save = self._peers_to_save()
        return self._to_save

    def tick(self, now: Instant) -> None:
        """Reap members, reconnect to lost peers and flush coalesced changes."""
        if now >= self._reap_at:
            self._reap_at = Instant(now + self._config.reap_interval_s)
            self.members.revert_stale_leaves(now, self._own.node)
            config = self._config
            for member in self.members.reap(now, config.failed_keep_s, config.left_keep_s, config.intent_keep_s):
                self._notify(StatusChange.REAPED, member, now)  # a failed one is still redialed
        for node in [node for node, at in self._prune_at.items() if at <= now]:
            del self._prune_at[node]
            self._prune(node, now)
        if not self.is_leaving:
            dial = self._reconnector.due(now, self.others_alive + 1)
            if dial is not None:
                self._outbox.emit(Rejoin(node=dial.node, address=dial.address))
        if self._coalescer is not None and self._coalescer.deadline() <= now:
            for effect in self._coalescer.flush():
                self._outbox.emit(effect)

    def deadline(self) -> Instant:
        """Return when `tick` is next due."""
        due = self._reap_at
        if self._prune_at:
            due = min(due, *self._prune_at.values())
        if not self.is_leaving:
            due = min(due, self._reconnector.deadline())
        return due if self._coalescer is None else min(due, self._coalescer.deadline())

    def check_invariants(self) -> None:
        """Raise AssertionError if the tables are inconsistent."""
        self.members.check_invariants()
        self._reconnector.check_invariants()
        for member in self.members.in_status(MemberStatus.ALIVE, MemberStatus.LEFT):
            assert member.node not in self._reconnector, f"{member.node} is {member.status.name} but is being redialed"

    def _peers_to_save(self) -> tuple[SavedPeer, ...]:
        living = [
            SavedPeer(node=member.node, address=member.address)
            for member in self.members.in_status(MemberStatus.ALIVE, MemberStatus.LEAVING)
            if member.node != self._own.node
        ]
        lost = [SavedPeer(node=dial.node, address=dial.address) for dial in self._reconnector.peers()]
        return tuple((living + lost)[:SAVED_PEERS_MAX])

    def _apply_intent_result(self, verdict: IntentResult, now: Instant) -> None:
        """Act on the result of an intent."""
        member = verdict.member
        if member is None:
            return
        if member.status is MemberStatus.LEFT:
            self._reconnector.remove(member.node)
        if verdict.change is not None:
            self._notify(verdict.change, member, now)
        if verdict.is_prune and member.node != self._own.node:
            if member.status is MemberStatus.LEAVING:  # still alive in SWIM: wait for its leave to finish
                wait_s = self._config.broadcast_timeout_s + self._config.leave_propagate_s
                self._prune_at[member.node] = Instant(now + wait_s)
            else:
                self._prune(member.node, now)

    def _prune(self, node: str, now: Instant) -> None:
        known = self.members.get(node)
        if known is None or known.status is MemberStatus.ALIVE:
            return
        self.members.erase(node)
        self._reconnector.remove(node)
        self._coordinates.forget(node)
        self._notify(StatusChange.REAPED, known, now)

    def _is_credible(self, ltime: int) -> bool:
        if self.clock.is_credible(ltime):
            return True
        self._outbox.drop("intent_ltime")
        return False

    def _tags_of(self, view: MemberView) -> dict[str, str]:
        try:
            return decode_tags(view.meta)
        except CodecError as error:
            self._outbox.drop(f"tags_{error.cause}")
            return {}

    def _notify(self, kind: StatusChange, member: SerfMember, now: Instant) -> None:
        self._to_save = None
        if self._coalescer is not None:
            self._coalescer.add(kind, member, now)
        else:
            self._outbox.emit(StatusChanged(change=kind, members=(member,)))
