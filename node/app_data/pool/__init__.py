"""The pool: the btrfs file system in which a node keeps the volumes of projects with history or failover.

Each such project has a *group* in the cluster's state. The nodes of the group are its *members*: one *owner*, whose
*live data* the replicas use, and any number of *standbys*, which only have snapshots of it.

    <pool>/<project>-<group>/live/<volume>        the owner's data, mounted over the volume's usual place
    <pool>/<project>-<group>/snapshots/<epoch>-<number>
    <pool>/<project>-<group>/copy.json            the member's record: the group's version and the complete snapshots
    <pool>/<project>-<group>/journal              a standby's last seconds of writes; beside the pool if that is a file
    <pool>/backups/<name>/<volume>                a snapshot while a backup reads it
    <pool>/reserve-for-<purpose>                  space that `reserve` holds back for the way out of a full pool
    <pool>/set-aside/<name>/<volume>              data that is no longer current, until a user deletes it

- `file_system` creates, mounts and resizes the pool, as `space` decides, on a host that has the `prerequisites`.
- `member_store` is a member's directory. It stores the `member_record`, which includes the `history_record`,
  and measures the member's `disk_wear`.
- `volume_changes` copies volumes into the pool and out of it, and `volume_mounts` puts them in their places.
- `set_aside` keeps data that would otherwise be lost. It lists every case in which that happens.
- `backup_snapshots` serves backups, and `preview_budgets` limits the space of previews with `quotas`.
- `btrfs`, `subvolumes`, `tree_search`, `mount_table` and `content_digest` call the kernel and other programs.

`history` and `replication` build on this package, and `pool_members` runs all three. It imports none of them.
"""
