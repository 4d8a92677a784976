"""Complete nodes on virtual time. Only sockets, container engines and files are simulated.

A node is assembled from the same I/O-free components as in `node.agent.agent`, and connected as in
`node.workloads.runner`, `node.cluster.replication.raft_event_dispatch` and `node.ingress.route_publisher`:

- Gossip comes from `simulations.gossip_cluster`; a node publishes its status as facts.
- `raft_replica` runs the real `Replica` and its planner on a faulty disk. `state_feed` replicates the desired state to
  non-voters, and `voter_controller` selects voters.
- `reconciler` runs the real reconciler against `container_engine`, a simulated container engine. `prober` runs health
  checks.
- `leases` runs singleton leases, their server, and the watchdog that outlives the daemon.
- `scaling` varies the load on services and runs the autoscaler.
- `ingress` runs the real routing and balancing, tracks requests in flight, and drains replicas before they stop.
- `node` joins these for one process incarnation. `process_lifetime` provides its timers, and `mesh` its connections.

All decisions are made by modules shared with the real drivers (`node.workloads.reconciler_adapter`,
`node.ingress.route_builder`, `node.core.state.observed_state`, `consensus.feed`, ...). This package only waits,
transports messages and crashes.

`cluster` puts the nodes on one network, and `traffic` sends external requests. `operator` deploys good and bad images
with every strategy, scales, restarts, stops, rolls back, drains, sets quotas, and runs singletons and preempting
services, retrying until it gets a response. `fault_settings` defines the faults and operator actions. `nemesis` injects
daemon crashes (containers survive), power loss (they do not), long outages, partitions, packet loss, slow and full
disks, unresponsive engines, container crashes, and clock drift and jumps.

`volumes` adds databases, volume moves, standbys and the ownership fence, with an operator and faults of its own.
`operator_base` submits the commands of both operators.

Not simulated: request bodies, images and their distribution, secrets, jobs, joining and permanent leaving.
"""
