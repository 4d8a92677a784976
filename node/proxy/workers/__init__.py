"""Multi-process proxy: one worker per core, so that traffic and the node's own work do not delay each other.

By default the proxy runs in the node's process. With `[proxy] workers` set to 2 or more, that many child processes
accept clients instead. Each is a complete proxy with its own route table and certificates, which the node updates over
a Unix socket pair (`messages`, `ipc_channel`). The same channel passes sockets.

All workers accept from the same listening sockets, which the node owns. Unlike with SO_REUSEPORT there is a single
backlog, so a dead or hung worker does not strand clients that it has not accepted. `pool` replaces dead workers and
kills unresponsive ones.

Drains involve every worker: a replica is drained once each has a table without it and no requests to it. Counters are
summed, including those of dead workers.

State that must be counted in one place stays in the node's process. Connections that use a route with rate or
concurrency limits, authentication or a circuit breaker, or a service that can scale to zero, are passed there
(`for_worker`) and stay until the client disconnects. The node also serves the passthrough ports, and opens mesh
connections to remote replicas for the workers. A worker holds responses itself. The node confirms their writes, and
gives it permits, with which it needs no help while nothing is written.

Each worker does its own outlier detection and load balancing, and gives each revision its exact share of every 100
requests that it serves.
"""
