"""Single-node membership changes (§4.1 to §4.3)."""

from typing import Final, assert_never

from consensus.log_store_interface import Entry, EntryKind, Membership, encode_membership
from consensus.raft.effects import Accepted
from consensus.raft.events import AddLearner, MembershipChange, MembershipProposed, Promote, Remove
from consensus.raft.messages import TimeoutNow
from consensus.raft.peer_progress import PeerProgress, Progress
from consensus.raft.proposals import Proposals, Rejection
from consensus.raft.quorum import quorum_size
from consensus.raft.request_ids_and_rejections import RejectReason
from orca.model.ids import LogIndex, NodeId
from orca.model.units import Instant

DEPARTURE_TIMEOUTS: Final = 10
"""Number of election timeouts for which the leader tries to notify a removed member."""
PAIR: Final = 2
"""The group size at which every voter is needed for a quorum."""


def apply_membership_change(membership: Membership, change: MembershipChange) -> Membership | str:
    """Return the membership after `change`, or the reason it is invalid.

    Quorums of two memberships that differ by one voter always overlap, so single changes need no joint consensus
    (§4.1).
    """
    node, voters, learners = change.node, membership.voters, membership.learners
    match change:
        case AddLearner():
            if node in membership.members:
                return f"{node} is already a member"
            return Membership(voters=voters, learners=tuple(sorted((*learners, node))))
        case Promote():
            if node not in learners:
                return f"{node} is not a learner: {_format_membership(membership)}"
            rest = tuple(one for one in learners if one != node)
            return Membership(voters=tuple(sorted((*voters, node))), learners=rest)
        case Remove():
            if node not in membership.members:
                return f"{node} is not a member: {_format_membership(membership)}"
            if voters == (node,):
                return f"{node} is the last voter; add another one first"
            return Membership(
                voters=tuple(one for one in voters if one != node),
                learners=tuple(one for one in learners if one != node),
            )
        case _:
            assert_never(change)


def _format_membership(membership: Membership) -> str:
    learners = ", ".join(membership.learners) or "none"
    return f"voters are {', '.join(membership.voters)}; learners are {learners}"


class MembershipChanges(Proposals):
    """The machine layer that changes the membership."""

    def _on_membership_proposed(self, event: MembershipProposed) -> None:
        refusal = self._check_membership_change(event.change)
        after = apply_membership_change(self.membership, event.change)
        if refusal is None and isinstance(after, str):
            refusal = Rejection(RejectReason.REFUSED, after)
        if refusal is not None or isinstance(after, str):
            assert refusal is not None
            self._reject(event.proposal_id, refusal)
            return
        index = self._append_membership(after)
        self._answers.append(Accepted(proposal_id=event.proposal_id, term=self.term, index=index))
        self._accepted_here[event.proposal_id] = None

    def _append_membership(self, membership: Membership) -> LogIndex:
        """Append a membership entry, which takes effect immediately (§4.1)."""
        index = LogIndex(self.last_index + 1)
        payload = encode_membership(membership)
        self._append_own([Entry(term=self.term, index=index, payload=payload, kind=EntryKind.MEMBERSHIP)])
        self._sync_peers()
        return index

    def _check_membership_change(self, change: MembershipChange) -> Rejection | None:
        """Return why `change` cannot start now, if it cannot."""
        if not self.is_leader:
            return Rejection(RejectReason.NOT_LEADER)
        if self._transfer_to is not None:
            return Rejection(RejectReason.BUSY, f"leadership is being transferred to {self._transfer_to}")
        if not self._has_committed_own:
            # Otherwise changes by this leader and its predecessor could overlap and form two disjoint majorities
            # (Ongaro on raft-dev, 2015, correcting §4.1).
            return Rejection(RejectReason.BUSY, "no entry of this term is committed yet; try again shortly")
        if self._log.membership_index > self._commit_index:
            detail = f"the membership change at index {self._log.membership_index} is not committed yet"
            return Rejection(RejectReason.BUSY, detail)
        if isinstance(change, Promote) and change.node in self.membership.learners:
            return self._check_caught_up(change.node)
        if isinstance(change, Remove) and change.node in self.membership.voters:
            return self._check_remaining_quorum(change.node)
        return None

    def _check_remaining_quorum(self, node: NodeId) -> Rejection | None:
        """Reject a removal unless a quorum of the remaining voters responds; it could otherwise never commit.

        The thesis leaves this to the operator. etcd also rejects it (`strict-reconfig-check`).
        """
        rest = [voter for voter in self.membership.voters if voter != node]
        oldest = self._now - self.config.election_timeout_s
        heard = [voter for voter in rest if voter == self.node or self._progress[voter].contact_at >= oldest]
        if not rest or len(heard) >= quorum_size(len(rest)):
            return None
        detail = f"removing {node} would lose quorum: only {len(heard)} of {len(rest)} remaining voters respond"
        return Rejection(RejectReason.BUSY, detail)

    def _fall_back(self) -> bool:
        """Fall back to a membership whose quorum responds; return whether there is one.

        One voter failing just after a change starts could otherwise leave the group without a leader for good. The
        thesis has no way back, because a membership may follow only a committed one, or two could form disjoint
        quorums. That cannot happen here. Either the committed membership is restored, so only two are in use and they
        differ by one node, or all in use have at most two voters and this node is in each of their quorums.
        """
        if not self._has_committed_own:
            return False  # as for any change; see `_check_membership_change`
        in_use = self._log.memberships_since(self._commit_index)
        group = in_use[0]
        if all(len(one.voters) <= PAIR and self.node in one.voters for one in in_use):
            others = tuple(one for one in self.membership.members if one != self.node)
            group = Membership(voters=(self.node,), learners=tuple(sorted(others)))
        if not self._has_quorum_contact(group):
            return False
        silent = ", ".join(one for one in self.membership.voters if one not in group.voters)
        back = f"{silent} is not responding" if silent else "no quorum responded without the node being removed"
        self._note(f"falling back to voters {', '.join(group.voters)}: {back}")
        self._transfer_to = None
        self._append_membership(group)
        return True

    def _check_caught_up(self, learner: NodeId) -> Rejection | None:
        """Reject a promotion if waiting for the learner could take longer than an election (§4.2.1)."""
        progress = self._progress[learner]
        if self._has_caught_up(progress):
            return None
        took = progress.catch_up.last_round_s
        detail = (
            f"{learner} has not caught up: it has entry {progress.match_index} of {self.last_index}; "
            f"{progress.catch_up.rounds} rounds, the last " + ("unfinished" if took is None else f"took {took:.2f} s")
        )
        return Rejection(RejectReason.BUSY, detail)

    def _has_caught_up(self, progress: Progress) -> bool:
        limit_s = self.config.election_timeout_s
        is_here = progress.contact_at >= self._now - limit_s
        return is_here and progress.catch_up.is_done(limit_s, self._now)

    # The leader's peers.

    def _sync_peers(self) -> None:
        """Replicate to the members of the latest membership as soon as it is appended (§4.1).

        A removed member is kept for a while, until it learns of its removal and so will not campaign.
        """
        members = self.membership.members
        for peer in members:
            if peer != self.node and peer not in self._progress:
                # Start at the last entry; a peer that lacks earlier ones rejects the append.
                self._progress[peer] = Progress(self.last_index, self.last_index, self._now)
        for peer, progress in self._progress.items():
            if peer in members:
                progress.departs_at = None
            elif progress.departs_at is None:
                progress.departs_at = self._departure()
        if self._progress and self._heartbeat_at == float("inf"):
            self._heartbeat_at = Instant(self._now + self.config.heartbeat_s)

    def _notify_removed(self, sender: NodeId) -> None:
        """Replicate to a non-member that requests votes, so that it learns of its removal from the log."""
        if sender not in self.membership.members and sender not in self._progress:
            progress = Progress(self.last_index, self.last_index, self._now)
            progress.departs_at = self._departure()
            self._progress[sender] = progress
            self._sync_peers()

    def _departure(self) -> Instant:
        return Instant(self._now + DEPARTURE_TIMEOUTS * self.config.election_timeout_s)

    def _forget_departed(self) -> None:
        """Stop replicating to removed members that know of their removal or have timed out."""
        for peer in list(self._progress):
            progress = self._progress[peer]
            knows = progress.knows_commit(self._log.membership_index)
            if progress.departs_at is not None and (knows or self._now >= progress.departs_at):
                del self._progress[peer]

    def _leave_when_removed(self) -> None:
        """Step down once this leader's own removal is committed (§4.2.2)."""
        if self.is_voter or self._log.membership_index > self._commit_index:
            return
        self._note("stepping down: no longer a voter")
        heir = self._best_transferee()
        if heir is not None:
            self._send_late(heir, TimeoutNow(term=self.term, epoch=self.epoch))
        self._become_follower(self.term, None)

    def _best_transferee(self) -> NodeId | None:
        """Return the recently active voter with the longest matching log; ties go to the lowest ID."""
        oldest = self._now - self.config.election_timeout_s
        heirs = [
            (-progress.match_index, peer)
            for peer, progress in self._progress.items()
            if peer in self.membership.voters and progress.contact_at >= oldest
        ]
        return min(heirs)[1] if heirs else None

    def _lead(self) -> None:
        super()._lead()
        self._leave_when_removed()

    def progress(self) -> tuple[PeerProgress, ...]:
        """Return the replication progress of each peer, sorted; empty unless this node is the leader."""
        return tuple(
            PeerProgress(
                node=peer,
                is_voter=peer in self.membership.voters,
                match_index=one.match_index,
                next_index=one.next_index,
                state=one.state,
                lag=self.last_index - one.match_index,
                contact_at=one.contact_at,
                has_caught_up=self._has_caught_up(one),
            )
            for peer, one in sorted(self._progress.items())
        )
