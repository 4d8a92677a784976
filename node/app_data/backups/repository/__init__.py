"""Backups in a restic repository: the cluster state, volumes and built images.

**Layout** (`catalog`). Each volume and image is a snapshot of one uncompressed tar, a *part*. The state is written
last, and its tags name the parts: that snapshot is the *backup*. A part that no backup names does not count, so a
stream that broke off is never restored. A volume that cannot be read keeps its previous part, so the latest backup
always has the last good data of every volume, and `retention` only has to keep the parts of the backups that it keeps.

**Keys.** restic's password is a hash of the recovery key. Members store it as a secret, and can therefore verify and
restore volumes. The state is also encrypted to the recovery key itself, so a removed member cannot read later secrets.

**Roles** (`runner`). One member runs restic; another that can open the repository takes over if it dies or fails. Data
reaches it over the mesh (`peer_rpc`, `local_data`), so workers get no credentials.

**Restore** (`bootstrap`, `restore_plan`, `restorer`). The first node adopts the state and records in it what is left to
restore. The scheduler holds every service meanwhile, and any runner continues from that record.

**WAL** (`wal_capture`). In each round, a Postgres commits a transaction that changes nothing, and its node sends the
bytes of `pg_wal` since the last round. That commit lets a recovery reach any time up to the round, also if the database
is idle. `wal_keep_size` holds the WAL meanwhile. Unlike an `archive_command` it needs no restart, and unlike a slot it
is bounded without anyone's help, and is already in force on a standby that is promoted.

**Histories** (`wal_archive`). Timelines do not tell them apart: a server that is rolled back writes other WAL under the
same names. A round therefore continues the last one only if the server still has the very bytes of that one's commits.
Otherwise, after a fork or a gap, it begins a new history, which gets a base backup of its own (`wal_driver`).

**Bundles** (`wal_shipper`). A bundle is a range of WAL, with a file for each round. It names its parent, so each path
through the bundles is one history, whoever else has written meanwhile. Each round stores the whole open bundle, of
which restic uploads only the new file, and the snapshots that this supersedes are forgotten later. A bundle also names
the base backups that began and ended within its history. Earlier releases ignore these snapshots.

**Recovery** (`wal_recovery`, `wal_replay`). Postgres replays in a scratch container, and only a database that has
reached its target and was shut down is written to a volume. No service ever starts in recovery, or with its settings.
"""
