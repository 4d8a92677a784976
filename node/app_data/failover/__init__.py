"""Assemble a node's part in failover from `pool`, `replication` and `pool_members`, and report on it."""
