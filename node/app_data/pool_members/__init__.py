"""Keep this node's copies of the projects that fail over. `consensus.failover` decides which node owns each.

    <pool>/<project>-<group>/live/<volume>        the owner's data, mounted over the volume's usual place
    <pool>/<project>-<group>/snapshots/<epoch>-<number>
    <pool>/<project>-<group>/copy.json            the group's last version, and the snapshots that are complete
    <pool>/backups/<name>/<volume>                a snapshot while a backup reads it
    <pool>/set-aside/<name>/<volume>              data that is no longer current, until a user deletes it

`pool` provides the btrfs file system, and `driver` runs a `member` for each group. A member stores each version of its
group before it acts on it, and never goes back to an earlier one (`copy_record`, `copy_store`).

The owner's `sender` takes a snapshot when a response waits for one or the data has changed (`shipping`), and each
standby's `receiver` stores it (`send_stream`). `confirmation` is how the ingress of any node waits for that.
`volume_mounts` puts the volumes in their places, `volume_changes` copies them into the pool and out of it, and
`start_gate` holds their replicas back until then.

Each member keeps earlier snapshots too (`history`, `history_keeper`). `snapshot_restore` makes one the live data again.
"""
