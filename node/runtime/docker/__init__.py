"""The container runtime, backed by a Docker Engine on this host.

Transport. Request-response calls (create, start, stop, remove, inspect, networks) use the `docker` SDK in worker
threads (`sdk_threads`). It is imported on first use, so nodes without containers never load it. Streams, long waits and
hijacked connections (events, logs, stats, exec, pull, build) and the ping use h11 on trio sockets
(`engine.connection`). These cancel immediately, apply backpressure to the engine and leak no threads.

Ownership. Containers, networks and volumes are identified by labels (`orca.cluster`, `orca.node`, `orca.allocation`,
…), never by their names, which are only for display. A restarted node finds its containers by these labels.

Health. One event stream is always open (`event_watch`). After `PING_INTERVAL_S` of silence the engine is pinged, and it
is considered hung if it does not respond within `PING_TIMEOUT_S`, or longer if it has been slow lately. The runtime
then reports itself unavailable, and pending and new calls fail with `RuntimeUnavailableError` until the engine
recovers. Pulls go on meanwhile. Stuck threads end at their socket timeout; their limiters are replaced, so they cannot
starve later calls.

Cancellation. The engine cannot undo a change and a thread cannot be interrupted, so a cancelled change runs to
completion and the next change to the same allocation waits for it. `list_instances` therefore never reports a replica
that an abandoned thread is about to change.

Not used: Docker restart policies (the reconciler restarts replicas and records why), Docker health checks (an exec
costs 40 ms of CPU, so the node probes directly), host networking, and remote engines (the proxy connects to bridge
addresses).
"""

from node.runtime.docker.runtime import DockerLimits, DockerRuntime

__all__ = ["DockerLimits", "DockerRuntime"]
