"""Decide which server of a replicated Postgres database is the primary. No I/O.

Postgres replicates; the scheduler only changes the group's record, and each node makes its server follow that
(`node.app_data.postgres`). Safety depends on no clock:

1. The primary acknowledges a commit only when one of the `synchronous` copies has flushed it.
2. A copy becomes a *guarantor* in the same Raft entry that makes it synchronous. It stays one until the primary
   confirms that it no longer counts, and that a remaining copy has everything up to that moment.
3. In an election (`consensus.owner_election`), every guarantor stores the group's version, disconnects and reports the
   end of its WAL. The longest WAL has every commit.

Without all guarantors, only the former primary can resume. It first compares its WAL with a guarantor's; if none
reports, they all leave the group, which then has no protection until a new standby streams. An election is called off
if a standby can commit on the primary again, which is safe at any time before a promotion.

An election begins when a new client cannot commit: the primary's node reports so, or it cannot tell and no standby can
commit either. It also begins when healthy standbys get no WAL, or the primary's node stays sick. A new primary has no
protection until WAL flows again, so a database that is no better off stays where it is. So does a primary that Orca
merely cannot see.

`failover` has these rules; `health` reads the reports. The scheduler's `postgres.controller` chooses the nodes and
replaces the containers.
"""
