"""Voter selection: the leader's choice of Raft voters, as a pure function of what it knows.

The number of voters follows the cluster's size: 1 for one or two nodes, 3 from three, 5 from seven and 7 from
twenty-five, unless `wanted` overrides it. Workers never vote and do not count, and neither does a node that peers
cannot dial. More voters tolerate more failures, but every write waits for more disks.

`next_change` returns the single change to make now, if any. Called after each change, and whenever the observed state
changes, it converges on the target. It is stateless, so a new leader continues where the old one stopped. Its rules, in
order:

1. A dead learner is removed.
2. A caught-up learner that is needed is promoted. While the group is growing (1 to 3), promotion waits up to
   `pair_wait_s` for a second learner, because an even size tolerates no more failures than the odd one below it.
3. A surplus voter is removed: dead ones first, then leaving ones, then the least suitable. The leader goes last and
   transfers leadership first.
4. A voter that is leaving, has become a worker or has been dead for `replace_after_s` is replaced: a learner is added,
   then promoted (rule 2), and only then is the voter removed (rule 3). A live voter that does not respond to the
   leader, for example after a disk failure, counts as dead.
5. Without a replacement a dead voter stays, since it may return. It is still removed if that lets the group tolerate
   one more failure (three of five alive), or if a voter is leaving, so that its departure cannot break quorum.
6. A vacancy gets a learner.
7. If the voters have spanned fewer zones than possible for a while, and all are alive, a voter in a crowded zone is
   swapped for a node in an empty one.
8. A witness may win an election, because it may have the newest log. It hands the leadership to a server that has
   caught up. A leader that is cut off hands it to any voter that reaches everyone.

Candidates are ranked by zone spread, then uptime (in powers of two of minutes, so that seconds do not matter), then
load (in quarters), then node ID, so every leader makes the same choice.

No removal may leave fewer live voters than a quorum of the rest: it could never commit, or would be the last change
that does. Gossip takes seconds to detect a failure, so the Raft machine also rejects such a removal, based on contact
within an election timeout.

A cluster of one or two nodes therefore stays available while its one voter is alive, and is unaffected by the failure
of any other node, even a newly promoted one: the transient group of two survives the loss of its follower. With three
or more nodes, any one may fail.

If a quorum is permanently lost, an operator must force a new one from a survivor; `objections` lists the reasons not
to.
"""

from consensus.subgroup.candidates import Peer, RaftRole
from consensus.subgroup.forced_quorum_checks import Objection, RecoveryStatus, objections, recovery_status
from consensus.subgroup.voter_selection import Change, ChangeKind, SubgroupConfig, next_change, target_size

__all__ = [
    "Change",
    "ChangeKind",
    "Objection",
    "Peer",
    "RaftRole",
    "RecoveryStatus",
    "Seat",
    "Standing",
    "SubgroupConfig",
    "next_change",
    "objections",
    "recovery_status",
    "standing_of",
    "target_size",
]
