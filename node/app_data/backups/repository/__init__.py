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
"""
