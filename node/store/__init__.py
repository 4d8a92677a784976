"""A node's local persistent storage.

    <data directory>/           0700, locked by one process at a time (`data_directory`)
      lock                      flock and the pid of its holder
      store/data.mdb, lock.mdb  one LMDB environment with named databases (`lmdb_environment`)
      store/raft.log            Raft log, hard state and snapshot (`raft_log_store`, `raft_log_file`)
      blobs/                    files named by their SHA-256 (`blobs`)

Writes. One thread commits all queued LMDB writes in a single transaction (group commit), and a write that has returned
is durable. If a group fails, its writes are retried individually so that one cannot fail another. A write is therefore
a function of the transaction that may run twice. Reads are short transactions on the caller's thread and never block
writers.

Capacity. The last eighth of the map is reserved for writes that free space. A write that grows usage beyond seven
eighths fails with `StoreFullError` and has no effect, so log compaction and event trimming still work in a full store.

Fail closed. A new store is built in a temporary directory and renamed into place, so a `store` directory without a
complete `data.mdb` is never mistaken for a new one. `integrity_check` verifies every page before LMDB maps the file (a
truncated file would cause SIGBUS), and then the schema version. Corruption or a newer schema raises
`StoreCorruptError`, naming the file and the remedy. After an I/O error other than a full disk, writes fail until the
file has been reopened, because its contents are unknown.

Raft log. Every cluster change waits for a quorum of log writes, and an LMDB commit syncs twice and copies pages. The
log is therefore an append-only file in which one synchronous write serves a whole batch. It gives the same guarantees.
A batch is atomic: one checksummed record, or one rename if it has a snapshot. A final record torn by a power loss was
never acknowledged and is dropped. Any other damage, or a file that is truncated, missing or from another node, is an
error; LMDB stores the file's id to detect the last two. A full disk or the capacity limit rejects a write without
effect. After any other disk error, nothing is written until the file has been reread, and the node stays silent in its
Raft group meanwhile (`consensus.driver`).

Records that determine the node's identity and Raft state carry their own CRC-32 (`checksums`). Events do not: losing
one is acceptable, but stopping the node for it is not.
"""
