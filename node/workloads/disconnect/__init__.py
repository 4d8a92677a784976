"""Stop replicas with `disconnect.stop_after` when this node loses contact with the Raft group for that long.

Contact is measured by the staleness of the local state, as confirmed by the leader or the state feed. So a node counts
as disconnected when it is partitioned, and also when the cluster has lost its quorum. A stop is final: once contact
resumes, the node reports it and the scheduler places a replacement.

Such a replica is not started before the first contact, because the node may have been disconnected for a long time
before it started. A running one gets `stop_after` from the node's start. A daemon that is down stops nothing.
"""
