"""Plan the pools of projects: their volumes, their members and their owner. `consensus.failover` has the rules."""
