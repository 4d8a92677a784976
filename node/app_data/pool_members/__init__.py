"""Run this node's members of the projects with history or failover. `consensus.failover` decides which node owns each.

`driver` opens the `pool` and runs a `member` for each group that names this node. A member stores each version of its
group before it acts on it, and never goes back to an earlier one. It always keeps its `history` and serves offers
(`replication`). While it is the owner, it also sends snapshots and runs an `ownership`, which mounts, changes and
restores the volumes. `start_guard` holds replicas back until their volumes are mounted. `preparation` fetches what a
standby needs to take over, and gathers a project's volumes on its owner.

Two rules protect the data when the owner changes:

- Only the owner of the epoch in which a request began confirms its writes. See `Member`, and `replication`.
- Data that the new owner may lack is set aside, not deleted. See `Member._give_up_live`, and `pool.set_aside`.
"""
