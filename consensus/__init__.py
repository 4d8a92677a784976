"""The Raft log, the state machine that it replicates, and the scheduler. No I/O, except in its drivers.

- `raft` is the protocol (Ongaro's thesis): elections, replication, membership changes, snapshots and reads.
- `state` is the replicated state machine: it applies commands and returns the same outcomes on every node.
- `scheduler` turns desired and observed state into plans on the leader; `periodic_leader_tasks` are its other periodic
  jobs.
- `subgroup` selects the voters, and checks whether it is safe to force a new quorum.
- `verdict` decides whether a project that fails over is protected.
- `feed` streams committed entries from any node to non-voters.
- `log_store_interface` defines the log store. `node.store.raft_log_store` implements it in its own file, because LMDB
  syncs twice per commit and syncs dominate write latency. While the disk is full or failing, the node does not vote and
  follows the feed in memory; `log_backfill` stores the difference afterwards.
- `replica` combines Raft and the state without I/O; `driver` runs it on trio; `proposals_and_reads` is the callers'
  API.

A *term* has at most one leader. An *epoch* is an incarnation of the Raft group: it increases when an operator forces a
new quorum from one survivor. Logs of different epochs are divergent histories and are never merged.
"""
