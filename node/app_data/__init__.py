"""Keep the data of applications.

- `volumes` records where each volume is, checks it before a start, moves it and keeps its file standbys.
- `failover` keeps all volumes of a project on several nodes, one of which can take over at any time.
- `postgres` runs the members of replicated databases.
- `backups` copies the cluster's state and the volumes to a destination, and restores them.
- `replication_monitor` records the events of `failover` and `postgres`; `conditions` decides when a problem has lasted.

`node.workloads` starts and stops the containers, and asks this package whether their data is ready.
"""
