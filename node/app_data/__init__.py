"""Keep the data of applications.

- `volumes` records where each volume is, checks it before a start, moves it and keeps its file standbys.
- `pool` is the btrfs file system that has all volumes of a project with history or failover. `history` keeps their
  earlier snapshots, `replication` sends them to the nodes that can take over, and `pool_members` runs these three.
- `postgres` runs the members of replicated databases.
- `failover` assembles the pool's parts, carries out a user's switchover, and records the events of failover and
  Postgres. `conditions` decides when a problem has lasted.
- `backups` copies the cluster's state and the volumes to a destination, and restores them.
- `earlier_files` lists and reads single files in snapshots and backups.

`node.workloads` starts and stops the containers, and asks this package whether their data is ready.
"""
