"""The history of a project's volumes: earlier snapshots in the pool, from which the project can be restored.

Every snapshot that a member takes or receives enters the list in its record (`pool.history_record`). `retention`
decides which ones stay, and each member's `keeper` applies that regularly. So a standby that takes over brings its own
history along.

A restore asks the owner for a snapshot (`rpc`), which pins it. `snapshot_restore` then pins the present data for an
undo, and makes the earlier snapshot the live data. If that undoes an update on a pool that runs low, the snapshots that
`failed_update` chooses are dropped before the project starts. Any undo keeps the `host_writes` in a bind.

This package does not import `replication`. It is given a way to take a snapshot and to wait until that is safe.
"""
