"""Singletons: at most one replica of the service runs in the cluster at any time, even during a partition.

The replica holds a *lease* in the replicated state (`consensus.state.handlers.leases`), named after its service, with
its allocation ID as the holder. The lease's epoch is a *fencing token*, larger than that of any earlier lease. An
allocation never gets a second lease: if it loses its lease it stops, and the scheduler creates a replacement. So the
token that a replica starts with never changes.

Three timers cooperate, each on a single host's clock:

- The **leader** expires a lease `lease * 1.05` after its last renewal and grants it to no one else before then
  (`consensus.periodic_leader_tasks`).
- The **holder** (`lease_machine`) counts from *before* it sent the request, on a clock that includes suspend. From
  `lease * 0.95` it reserves `STOP_MARGIN_S` and the replica's stop timeout (at most a third of the lease); at that
  point the reconciler stops the replica without draining it.
- The **watchdog** (`watchdog`) is a separate process that outlives the daemon. It reads each lease's deadline from an
  in-memory file that every renewal replaces, and kills the container `KILL_MARGIN_S` before expiry, even if the daemon
  is dead, hung or blocked on the engine. As root it signals the container's init process directly, otherwise through
  the engine. Wasm modules exit with the daemon and need no watchdog.

A replica starts only once its lease is granted, its deadline is written and a watchdog is running. A restarted daemon
reads the deadline and leaves the container running until then; if it regains the same lease, it adopts the container. A
container with another token, or none, is recreated. Renewals run every fifth of the lease. A stopped replica releases
its lease so that its successor need not wait.

Failure modes:

- The daemon is killed, stopped or hung: the watchdog kills the container in time.
- The engine hangs: the watchdog still does if it runs as root on the engine's host; otherwise nothing can.
- The watchdog is killed with the daemon (manually, or by a service manager that kills the whole unit): the container
  outlives its lease until the daemon returns. Under systemd, `KillMode=process` spares the watchdog.
- The whole host freezes and later resumes: the workload may act briefly before it is killed.

The fencing token covers the last two: the workload's storage must reject a token lower than one it has seen.
"""
