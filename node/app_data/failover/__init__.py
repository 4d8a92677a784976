"""Assemble a node's part in failover from `pool`, `replication` and `pool_members`; switch over, and report on both."""
