"""Health probes of running instances.

`machine` is the I/O-free state machine for one run of one instance. The *startup* probe runs first and delays the other
two. *Readiness* decides whether the instance gets traffic, *liveness* whether it must be restarted. Without a readiness
probe, an instance is ready as soon as startup has passed, or immediately.

Until their first success, startup and readiness probes retry quickly (50 ms, 100 ms, 200 ms, up to the interval), so
that a deploy waits for the workload and not for the interval. At most one failure per interval counts toward the
threshold, so a slow starter always has `failure_threshold` intervals. Liveness starts one interval after the first
readiness, or after the deploy deadline if the instance is still not ready: an application must not be killed while it
boots.

`probe_selection` turns a Docker health check, from the spec or the image, into a readiness probe with a start period.
It also adds the wait that keeps traffic from a container until its routed ports accept connections.
`probe_runner` runs the HTTP, TCP and exec checks and never raises: every failure becomes a result with a message.
`HealthDriver` runs one task per watched allocation. `probation` confirms that a new replica survived its first second.
"""
