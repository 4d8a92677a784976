"""The node's participation in the Raft group.

`raft_transport` carries Raft messages over the mesh. On the leader, `voter_controller` compares what gossip and Raft
know about each node, asks `consensus.subgroup` for the next membership change, and applies it.

A new node starts with an empty log outside the group and follows the log through `state_feed` until the leader makes it
a voter. Only nodes in the state are eligible: `node.cluster.pki` admits nodes, never gossip.

After a permanent loss of quorum, `quorum_recovery` forces a new group from one survivor, having first compared logs
with all live nodes. A node that returns with a log from the old epoch archives it to a file and follows the new group.

Import from the submodules: users of the transport should not have to load gossip.
"""
