"""Run the replicas assigned to this node. `setup` connects the components.

`runner` feeds assignments to the `reconciler`, which drives the runtimes; `health` probes the instances, and
`singletons` and `disconnect` decide when they may run. `images` and `start_preparation` prepare each start.
`local_logs_exec` provides logs, stats and exec for local replicas; `cluster_logs_exec` extends them to all nodes.
`log_archive` keeps and searches the output of past and present replicas. `trials` verifies backups.
"""
