"""Member state transitions (SWIM §4.2): precedence of updates, suspicion and refutation."""

from collections.abc import Sequence
from itertools import islice
from typing import Final

from gossip.codec.frames import encode_message
from gossip.effects import MessageLevel
from gossip.swim.effects import ChangeKind
from gossip.swim.machine_context import Core
from gossip.swim.members import Member, MemberState
from gossip.swim.suspicion import Suspicion, suspicion_min_s
from gossip.swim_and_serf_messages import Address, Alive, Dead, PacketMessage, Suspect
from orca.model.units import Instant

NAME_BYTES_MAX: Final = 256
INCARNATION_MAX: Final = (1 << 32) - 2
"""Higher incarnations could not be refuted, and no honest member reaches them."""
LAST_CALL_PEERS: Final = 2
"""Members asked in a last call besides the suspect, which may be stalled or a real agent that sends no corrections."""


class StateTransitions:
    """Applies alive, suspect and dead updates from packets, push/pulls and local probes."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._suspicions: dict[str, Suspicion] = {}

    @property
    def suspicions(self) -> int:
        """The number of suspected members."""
        return len(self._suspicions)

    def begin(self, now: Instant) -> None:
        """Add the local node to the member table."""
        core = self._core
        claim = core.own_alive()
        member = Member(
            node=core.node,
            address=core.address,
            meta=claim.meta,
            version=claim.version,
            incarnation=claim.incarnation,
            state=MemberState.ALIVE,
            changed_at=now,
            heard_at=now,
        )
        core.members.add(member)
        core.broadcast(claim)
        core.changed(ChangeKind.JOINED, member)
        core.delegate.member_joined(member.view(), now)

    def announce(self, now: Instant) -> None:
        """Broadcast changed local tags, or a new address, with the next incarnation."""
        core = self._core
        own = self._own()
        core.incarnation = own.incarnation = own.incarnation + 1
        claim = core.own_alive()
        own.meta = claim.meta
        own.address = claim.address
        core.broadcast(claim)
        core.changed(ChangeKind.UPDATED, own)
        core.delegate.member_updated(own.view(), now)

    def _own(self) -> Member:
        own = self._core.members.get(self._core.node)
        assert own is not None, "the local node is not in the member table"
        return own

    # Alive.

    def on_alive(self, claim: Alive, now: Instant) -> None:
        """Apply an `Alive` message."""
        core = self._core
        is_self = claim.node == core.node
        if is_self and core.is_leaving:
            return
        if not self._is_valid(claim):
            return
        member = core.members.get(claim.node)
        if member is None:
            member = self._add_member(claim, now)
            if member is None:
                return
        moves = member.address != claim.address
        if moves and not self._may_move(member, now):
            self._on_other_address(member, claim, now)
            return
        if not is_self and not moves and claim.incarnation <= member.incarnation:
            return
        if is_self:
            self._on_own_alive(member, claim, now)
            return
        self._accept(member, claim, now)

    def _on_other_address(self, member: Member, claim: Alive, now: Instant) -> None:
        """Handle a claim to the name of `member` from another address: a move, or a name conflict."""
        core = self._core
        if core.config.follows_moves:
            if claim.incarnation < member.incarnation:
                return  # a rumor from before the move
            if member.node == core.node:
                self._refute(member, claim.incarnation, now)
            elif claim.incarnation > member.incarnation:
                self._accept(member, claim, now)
                return

        core.counts["name_conflicts"] += 1
        core.delegate.name_conflict(member.view(), claim, now)

    def _is_valid(self, claim: Alive) -> bool:
        version = claim.version
        if len(version) >= 3 and (version[0] == 0 or version[1] == 0 or version[0] > version[1]):
            self._core.counts["bad_version"] += 1
            return False
        if not claim.node or len(claim.node) > NAME_BYTES_MAX or claim.incarnation > INCARNATION_MAX:
            self._core.counts["absurd_claims"] += 1
            return False
        return True

    def _add_member(self, claim: Alive, now: Instant) -> Member | None:
        core = self._core
        if len(core.members) >= core.config.members_max:
            core.counts["member_table_full"] += 1
            return None
        member = Member(
            node=claim.node,
            address=claim.address,
            meta=claim.meta,
            version=claim.version,
            incarnation=0,
            state=MemberState.DEAD,
            changed_at=now,
        )
        core.members.add(member)
        return member

    def _may_move(self, member: Member, now: Instant) -> bool:
        """Return whether another address may take over the member's name."""
        if member.state is MemberState.LEFT:
            return True
        reclaim_s = self._core.config.dead_reclaim_s
        return member.state is MemberState.DEAD and 0 < reclaim_s <= now - member.changed_at

    def _on_own_alive(self, own: Member, claim: Alive, now: Instant) -> None:
        """Refute an `Alive` about this node that comes from an earlier run or an impostor."""
        if claim.incarnation < own.incarnation:
            return
        is_ours = claim.meta == own.meta and claim.version == own.version and claim.address == own.address
        if claim.incarnation == own.incarnation and is_ours:
            return
        self._refute(own, claim.incarnation, now)

    def _accept(self, member: Member, claim: Alive, now: Instant) -> None:
        core = self._core
        was = member.state
        has_changed = member.meta != claim.meta or member.address != claim.address
        self._end_suspicion(member.node)
        core.broadcast(claim)
        if claim.version:
            member.version = claim.version
        member.incarnation = claim.incarnation
        member.meta = claim.meta
        member.address = claim.address
        if was is not MemberState.ALIVE:
            member.state, member.changed_at = MemberState.ALIVE, now
        if was is MemberState.DEAD or was is MemberState.LEFT:
            member.rtt_s = None
            core.changed(ChangeKind.JOINED, member)
            core.delegate.member_joined(member.view(), now)
            return
        if was is MemberState.SUSPECT:
            core.counts["refuted"] += 1
            core.changed(ChangeKind.REFUTED, member)
        if has_changed:
            core.changed(ChangeKind.UPDATED, member)
            core.delegate.member_updated(member.view(), now)

    # Suspect.

    def on_suspect(self, claim: Suspect, now: Instant) -> None:
        """Apply a `Suspect` message."""
        core = self._core
        member = core.members.get(claim.node)
        if member is None or claim.incarnation < member.incarnation:
            return
        if claim.incarnation > INCARNATION_MAX:
            core.counts["absurd_claims"] += 1
            return
        suspicion = self._suspicions.get(claim.node)
        if suspicion is not None:
            if suspicion.confirm(claim.accuser):
                core.broadcast(claim)
                self._set_suspicion_timer(claim.node, suspicion, now)
            return
        if member.state is not MemberState.ALIVE:
            return
        if claim.node == core.node:
            self._refute(member, claim.incarnation, now)
            core.log(f"refuted a suspect message from {claim.accuser}", MessageLevel.WARNING)
            return
        core.broadcast(claim)
        self._suspect(member, claim, now)

    def _suspect(self, member: Member, claim: Suspect, now: Instant) -> None:
        core, config = self._core, self._core.config
        minimum_s = suspicion_min_s(config.suspicion_multiplier, len(core.members), config.probe_interval_s)
        suspicion = Suspicion(
            incarnation=claim.incarnation,
            started_at=now,
            expected=self._confirmations_expected(),
            minimum_s=minimum_s,
            maximum_s=config.suspicion_max_multiplier * minimum_s,
            accusers=[claim.accuser],
        )
        self._suspicions[member.node] = suspicion
        member.incarnation = claim.incarnation
        member.state, member.changed_at = MemberState.SUSPECT, now
        core.counts["suspected"] += 1
        self._set_suspicion_timer(member.node, suspicion, now)
        core.changed(ChangeKind.SUSPECTED, member)

    def _confirmations_expected(self) -> int:
        """Return 0 in a small cluster, and never more than the members up besides the suspect and accuser."""
        members, most = self._core.members, self._core.config.confirmations_max
        if len(members) < most + 2:
            return 0
        up = sum(islice((1 for member in members if member.is_up), most + 2))
        return max(0, up - 2)

    def _set_suspicion_timer(self, node: str, suspicion: Suspicion, now: Instant) -> None:
        """Set the timer for the last call, one round trip before the timeout. After that the wait is fixed."""
        config = self._core.config
        if not suspicion.is_last_call_made:
            lead_s = config.probe_timeout_s if config.has_corrections else 0.0
            self._core.timers.set(("suspicion", node), Instant(max(now, suspicion.ends_at - lead_s)))

    def on_suspicion_timeout(self, node: str, now: Instant) -> None:
        """Handle an unrefuted suspicion: make the last call, or declare the member dead if it was made."""
        core, suspicion = self._core, self._suspicions.get(node)
        member = core.members.get(node)
        if suspicion is None or member is None:
            return
        if suspicion.is_last_call_made or not core.config.has_corrections:
            self.on_dead(Dead(incarnation=suspicion.incarnation, node=node, accuser=core.node), now)
            return
        suspicion.is_last_call_made = True
        core.timers.set(("suspicion", node), Instant(now + core.config.probe_timeout_s))
        # Use the first accuser's name, because this node's own would count as a confirmation.
        claim = Suspect(incarnation=suspicion.incarnation, node=node, accuser=suspicion.accusers[0])
        for asked in (member, *core.members.sample(LAST_CALL_PEERS, core.is_alive_other)):
            core.send_to(asked, (claim,), with_news=False)

    def allow_refutations(self, until: Instant) -> None:
        """Delay all suspicions to `until`, because refutations may be waiting unread in the socket."""
        timers = self._core.timers
        for node in self._suspicions:
            key = ("suspicion", node)
            if timers.at(key) < until:
                timers.set(key, until)

    def _end_suspicion(self, node: str) -> None:
        if self._suspicions.pop(node, None) is not None:
            self._core.timers.cancel(("suspicion", node))

    # Dead.

    def on_dead(self, claim: Dead, now: Instant) -> None:
        """Apply a `Dead` message, which is a graceful leave if the member sent it itself."""
        core = self._core
        member = core.members.get(claim.node)
        if member is None or claim.incarnation < member.incarnation:
            return
        if claim.incarnation > INCARNATION_MAX:
            core.counts["absurd_claims"] += 1
            return
        self._end_suspicion(claim.node)
        if not member.is_up:
            return
        if claim.node == core.node and not core.is_leaving:
            self._refute(member, claim.incarnation, now)
            core.log(f"refuted a dead message from {claim.accuser}", MessageLevel.WARNING)
            return
        core.broadcast(claim)
        self._mark_dead(member, claim, now)

    def _mark_dead(self, member: Member, claim: Dead, now: Instant) -> None:
        core = self._core
        is_graceful = claim.node == claim.accuser
        member.incarnation = claim.incarnation
        member.state = MemberState.LEFT if is_graceful else MemberState.DEAD
        member.changed_at = now
        core.counts["left" if is_graceful else "failed"] += 1
        core.changed(ChangeKind.LEFT if is_graceful else ChangeKind.FAILED, member)
        core.delegate.member_left(member.view(), is_graceful, now)

    def _refute(self, own: Member, accused: int, now: Instant) -> None:
        """Broadcast `Alive` with an incarnation above the accused one."""
        core = self._core
        own.incarnation = core.incarnation = max(own.incarnation, accused) + 1
        core.awareness.add(1)
        core.counts["refutes"] += 1
        core.broadcast(core.own_alive())

    def correct(self, messages: Sequence[PacketMessage], source: Address) -> None:
        """Send the refutation to a peer that is still spreading a refuted accusation.

        Call this after applying the messages, so that this node's own refutation goes out immediately. A packet gets at
        most one response, because its source may be forged.
        """
        core = self._core
        for message in messages:
            if not isinstance(message, (Suspect, Dead)):
                continue
            member = core.members.get(message.node)
            if member is None or member.state is not MemberState.ALIVE or member.incarnation <= message.incarnation:
                continue
            claim = Alive(
                incarnation=member.incarnation,
                node=member.node,
                address=member.address,
                meta=member.meta,
                version=member.version,
            )
            if core.fits_packet(len(encode_message(claim))):
                core.counts["corrections"] += 1
                core.send(source, (claim,), with_news=False)
            return

    def check_invariants(self) -> None:
        """Raise AssertionError if the tables are inconsistent."""
        core = self._core
        core.members.check_invariants()
        suspects = {member.node for member in core.members if member.state is MemberState.SUSPECT}
        assert suspects == set(self._suspicions), f"suspects {suspects} and suspicions {set(self._suspicions)}"
        own = self._own()
        assert own.incarnation == core.incarnation, "local incarnations differ"
        assert own.is_up or core.is_leaving, "local node is down but not leaving"
        for suspicion in self._suspicions.values():
            assert len(suspicion.accusers) <= suspicion.expected + 1, "too many accusers"
