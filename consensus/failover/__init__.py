"""Decide which node owns the volumes of a project that fails over. No I/O.

btrfs stores the volumes and ships their snapshots. The scheduler only changes the group's record
(`consensus.state.failover_records`), and each member follows that (`node.app_data.pool_members`). Safety depends on no
clock:

1. The ingress releases a response only when a `synchronous` standby has stored a snapshot that has its writes, and has
   said so under the epoch in which the request began.
2. A standby becomes a *witness* in the same Raft entry that makes it synchronous. It stays one until the owner confirms
   that it no longer counts, and that a remaining one has everything up to that moment.
3. In an election (`consensus.owner_election`), every member stores the group's version, stops taking and accepting
   snapshots, and reports its newest. The newest of all witnesses has every confirmed write, and so has the owner's.
4. An owner whose pool was mounted again may have lost unsynced writes, so it needs an election and a new epoch too.
5. An owner that did not step down may still be running. The entry that replaces it therefore also stops the project's
   replicas on all other nodes, which could still write to it.

A project that only keeps history holds no responses, so nothing takes over from its owner but a switchover. It has a
standby only for that. While it has none, its owner serves without waiting for the election of rule 4.

`ownership` has these rules. `volume_changes` moves volumes into the pool and out of it, and `reports` reads what the
members say. The scheduler's `failover_controller` chooses the nodes and stops the replicas.
"""
