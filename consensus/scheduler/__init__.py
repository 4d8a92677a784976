"""The scheduler: a pure function from desired and observed state to a plan, run by the leader.

Each of its four steps is a module. `reconcile` compares a service's spec with its allocations to find those that are
missing, surplus, outdated or lost (see `relocation_policy`, and `global_services` for services that run on every node).
`feasible` filters nodes and gives a reason for each rejection; `volumes` binds an allocation to its data. `rank` orders
the feasible nodes. `planner` combines the results with each rollout's status. `placement_explanation` describes these
decisions to users, on any node.

Reservations per node (`capacity`) and the set of idle services are cached between plans, so a plan's cost depends on
what changed. Caching never changes the resulting plan. If many services need attention at once, the leader spreads them
over several plans (`review_queue`).

A rollout follows these rules, so that a failed deploy never takes down working replicas. A new allocation is healthy
once it has been ready for `min_healthy_time_s`. The count stays within `max_surge` above and `max_unavailable` below
the desired number. An old allocation that was ever ready stops only when a healthy one replaces it. After a rollout
fails, it goes no further until a user deploys, rolls back or scales, but the old revision still fails over
(`serving_revision`). If old and new cannot run side by side (they publish a host port or write data; see
`orca.model.volumes.storage`), the old one stops first. So does a replica that only restarts, because it keeps its
container (`restarts`).

Two things shorten a rolling update. A replica may replace an old one before it is healthy, where that can be undone
(`rollout_pacing`), and the next one is created while the current one starts (`upcoming_replicas`).

A staged revision runs alongside the previous one until it is promoted (`staged_rollout`): either as a canary with a few
replicas, or as a full set that receives no requests (blue-green). Until then the previous revision, its base, keeps
serving: its allocations stay at full count, are replaced when lost, and never stop for a new one. The proxies split
requests by the weights of the two. A staged revision that becomes unhealthy is not promoted, and fails unless it
recovers within the time allowed for a new allocation. A paused rollout starts and stops nothing, though lost
allocations are still replaced. A failed rollout can be configured to roll back automatically to the last complete
revision. That happens in `apply`, so at the same log index on every node, and never twice in a row.

A revision can have pre-deploy and post-deploy jobs (`consensus.state.handlers.deploys.jobs`). Until the pre-deploy job
succeeds, the new revision has no allocations and the old one stays at full count.

A replica that has finished for good is recorded in the state (`job_results`) and never replaced, even if its node goes.

Services that need each other's host, or one particular host, are placed by `colocation`. After an outage,
`placement_repair` brings them back and spreads other replicas again. `forecast` replays a deploy for `orca plan`.

A service that replicates its own data is reconciled by one of the `data_controllers` instead. The
`failover.controller` decides which node has the volumes of a project that fails over.

Two features are opt-in. An allocation that fits nowhere can evict others of much lower priority (`preemption`), and
allocations can move to nodes that have significantly fewer (`rebalance`). Both terminate: a victim can never evict its
evictor, and every move improves the spread.

A plan is valid only for the state revision that it was computed from.
"""
