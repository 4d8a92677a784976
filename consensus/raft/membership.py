"""Single-node membership changes (§4.1 to §4.3)."""

from typing import Final, assert_never

from consensus.log_store_interface import Entry, EntryKind, Membership, encode_membership
from consensus.raft.events import AddLearner, MembershipChange, MembershipProposed, Promote, Remove
from consensus.raft.leadership_transfer import LeadershipTransfer
from consensus.raft.messages import TimeoutNow
from consensus.raft.outbox import Outbox
from consensus.raft.peers import Peers
from consensus.raft.quorum import quorum_size
from consensus.raft.request_ids_and_rejections import Rejection, RejectReason
from consensus.raft.roles import Roles
from consensus.raft.state import RaftState
from orca.model.ids import LogIndex, NodeId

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


class MembershipChanges:
    """Decides on the leader whether the membership may change, and appends the change.

    Owns nothing. Reads the role, the commit index and the peers' progress. Changes the log and, through `Peers`, the
    table of peers. Cancels a `LeadershipTransfer` when it falls back, and steps down through `Roles` when removed.
    """

    def __init__(
        self, state: RaftState, outbox: Outbox, peers: Peers, transfer: LeadershipTransfer, roles: Roles
    ) -> None:
        self._state = state
        self._outbox = outbox
        self._peers = peers
        self._transfer = transfer
        self._roles = roles

    def on_membership_proposed(self, event: MembershipProposed) -> None:
        """Append the change, or reject it."""
        refusal = self._check_membership_change(event.change)
        after = apply_membership_change(self._state.log.membership, event.change)
        if refusal is not None:
            self._outbox.reject(event.proposal_id, refusal)
        elif isinstance(after, str):
            self._outbox.reject(event.proposal_id, Rejection(RejectReason.REFUSED, after))
        else:
            index = self.append_membership(after)
            self._outbox.accept(event.proposal_id, self._state.term, index)

    def append_membership(self, membership: Membership) -> LogIndex:
        """Append a membership entry, which takes effect immediately (§4.1)."""
        index = LogIndex(self._state.log.last_index + 1)
        payload = encode_membership(membership)
        self._state.append_own([Entry(term=self._state.term, index=index, payload=payload, kind=EntryKind.MEMBERSHIP)])
        self._peers.sync()
        return index

    def _check_membership_change(self, change: MembershipChange) -> Rejection | None:
        """Return why `change` cannot start now, if it cannot."""
        state = self._state
        if not state.is_leader:
            return Rejection(RejectReason.NOT_LEADER)
        if self._transfer.target is not None:
            return Rejection(RejectReason.BUSY, f"leadership is being transferred to {self._transfer.target}")
        if not state.has_committed_own:
            # Otherwise changes by this leader and its predecessor could overlap and form two disjoint majorities
            # (Ongaro on raft-dev, 2015, correcting §4.1).
            return Rejection(RejectReason.BUSY, "no entry of this term is committed yet; try again shortly")
        if state.log.membership_index > state.commit_index:
            detail = f"the membership change at index {state.log.membership_index} is not committed yet"
            return Rejection(RejectReason.BUSY, detail)
        if isinstance(change, Promote) and change.node in state.log.membership.learners:
            return self._check_caught_up(change.node)
        if isinstance(change, Remove) and change.node in state.log.membership.voters:
            return self._check_remaining_quorum(change.node)
        return None

    def _check_remaining_quorum(self, node: NodeId) -> Rejection | None:
        """Reject a removal unless a quorum of the remaining voters responds; it could otherwise never commit.

        The thesis leaves this to the operator. etcd also rejects it (`strict-reconfig-check`).
        """
        state = self._state
        rest = [voter for voter in state.log.membership.voters if voter != node]
        oldest = state.now - state.config.election_timeout_s
        heard = [voter for voter in rest if voter == state.node or self._peers.progress[voter].contact_at >= oldest]
        if not rest or len(heard) >= quorum_size(len(rest)):
            return None
        detail = f"removing {node} would lose quorum: only {len(heard)} of {len(rest)} remaining voters respond"
        return Rejection(RejectReason.BUSY, detail)

    def _check_caught_up(self, learner: NodeId) -> Rejection | None:
        """Reject a promotion if waiting for the learner could take longer than an election (§4.2.1)."""
        progress = self._peers.progress[learner]
        if self._peers.has_caught_up(progress):
            return None
        took = progress.catch_up.last_round_s
        detail = (
            f"{learner} has not caught up: it has entry {progress.match_index} of {self._state.log.last_index}; "
            f"{progress.catch_up.rounds} rounds, the last " + ("unfinished" if took is None else f"took {took:.2f} s")
        )
        return Rejection(RejectReason.BUSY, detail)

    def fall_back(self) -> bool:
        """Fall back to a membership whose quorum responds; return whether there is one.

        One voter failing just after a change starts could otherwise leave the group without a leader for good. The
        thesis has no way back, because a membership may follow only a committed one, or two could form disjoint
        quorums. That cannot happen here. Either the committed membership is restored, so only two are in use and they
        differ by one node, or all in use have at most two voters and this node is in each of their quorums.
        """
        state = self._state
        if not state.has_committed_own:
            return False  # as for any change; see `_check_membership_change`
        in_use = state.log.memberships_since(state.commit_index)
        group = in_use[0]
        if all(len(one.voters) <= PAIR and state.node in one.voters for one in in_use):
            others = tuple(one for one in state.log.membership.members if one != state.node)
            group = Membership(voters=(state.node,), learners=tuple(sorted(others)))
        if not self._peers.has_quorum_contact(group):
            return False
        silent = ", ".join(one for one in state.log.membership.voters if one not in group.voters)
        back = f"{silent} is not responding" if silent else "no quorum responded without the node being removed"
        self._outbox.note(f"falling back to voters {', '.join(group.voters)}: {back}")
        self._transfer.cancel()
        self.append_membership(group)
        return True

    def leave_when_removed(self) -> None:
        """Step down once this leader's own removal is committed (§4.2.2)."""
        state = self._state
        if state.is_voter or state.log.membership_index > state.commit_index:
            return
        self._outbox.note("stepping down: no longer a voter")
        heir = self._peers.best_transferee()
        if heir is not None:
            self._outbox.send_late(heir, TimeoutNow(term=state.term, epoch=state.epoch))
        self._roles.become_follower(state.term, None)
