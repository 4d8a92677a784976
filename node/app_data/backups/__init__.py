"""Cluster and volume backups: created by any member, restored onto a new node.

**Backup** (`collector`, `archive_contents`). A member catches up with the Raft group and snapshots the state at one log
index; without a quorum it uses its local state and marks the backup as unconfirmed. The cluster keeps running. The
member unwraps the data keys, fetches missing blobs, and encrypts everything to the recovery key while streaming it, so
no plaintext reaches a disk. A worker cannot unwrap data keys and forwards the request.

**Schedule.** `coverage` selects a destination's volumes, `job_catalog` reads its jobs and their results from the state,
`schedule` decides when each is due, and `scheduler` runs them on a `Destination`: `file_destination` for a directory or
command, `repository` for restic. Each destination claims its work and records the result with its own commands.

**Restore** (`restore`, `restored_state`). The node adopts the state as the log of a new single-voter Raft group, then
removes every old node with the same commands an operator would use. That revokes their certificates and identities,
reschedules their replicas and rotates the data keys they knew. The group gets a new epoch and gossip a new key: an old
node that contacts the new cluster learns that it was removed, so the two never form a quorum. The cluster ID, names,
CAs, tokens and secrets are kept, so clients see only downtime, and volumes that are still on a host are found again.

**Volumes** (`volumes`, `reader_factory`) are read from a base backup of their Postgres or from `snapshots`, and
`omissions` names what such a copy cannot hold.

**Not in a file**: volume data, locally built images that were never pushed, events and metrics.
Finished scheduled runs and deploy jobs do not run again; ordinary jobs do, as in any new cluster.
"""
