"""Decide which node owns the volumes in a project's pool. No I/O.

The *owner* runs the replicas and ships btrfs snapshots of their volumes to the *standbys*. Together they are the
*members* of a group. The scheduler only changes the group's record (`consensus.state.records.failover`), and each
member follows that (`node.app_data.pool_members`). Every change that members act on raises the record's *version*. An
ownership has an *epoch*, which is the version at which it began.

These rules keep every confirmed write, and none depends on a clock:

1. The ingress releases a response only when a `synchronous` standby has its writes on disk, in a snapshot or in its
   journal, and has said so under the epoch in which the request began.
2. A standby becomes a *guarantor* in the same Raft entry that makes it synchronous. It stays one until the owner
   confirms that it no longer counts, and that a remaining one has everything up to that moment.
3. In an election (`consensus.owner_election`), a member stores the group's version, stops taking and accepting
   snapshots, turns its journal into snapshots, and only then reports its newest. Without the owner's report, the
   election waits for every guarantor.
4. An owner whose pool was mounted again may have lost unsynced writes, so it needs an election and a new epoch too.
5. An owner that did not step down may still be running. The entry that replaces it therefore also stops the project's
   replicas on all other nodes, which could still write to it.

So an old owner cannot confirm a write after a takeover, even if it is cut off and never hears of it. It needs a standby
that it believes to be synchronous (1). Each of those is a guarantor (2), and has stopped accepting its snapshots before
the takeover (3). A write that it confirmed earlier is in the newest snapshot of the guarantors, which wins the
election. Nor can the new owner confirm a write that went to the old one, because that request began in another epoch
(1).

While nothing changes, a standby's earlier word counts for a second, and it delays its report (3) for that long. This
*lease* keeps reads current. `node.app_data.replication` says why no write depends on it.

There are two exceptions. An owner that may confirm alone (`is_asynchronous`) is never replaced automatically. And an
operator can force a takeover without the guarantors (`accepts_loss`), which gives up the guarantee.

While the record says that the group `has_no_standby`, the owner lets the responses to reads on routes pass. It judges
by the version that it has adopted, and never by what it can reach. No standby can take over under that version. The
group is protected again only once a standby has all that was written before the owner adopted a later one.

A project that only keeps history holds no responses, so nothing takes over from its owner but a switchover. It has a
standby only for that. While it has none, its owner serves without waiting for the election of rule 4.

`ownership` has these rules. `volume_changes` moves volumes into the pool and out of it, and `reports` reads what the
members say. The scheduler's `failover.owner_health` decides when an owner is given up, and its `failover.controller`
chooses the nodes and stops the replicas.
"""
