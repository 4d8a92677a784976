"""Failover of a project's volumes. `consensus.failover` has the rules."""
