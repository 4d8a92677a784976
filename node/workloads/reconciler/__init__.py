"""Reconcile the instances on this node with its assignments. No I/O, except in its driver.

`machine` is an I/O-free state machine; `driver` executes its effects on trio. Each allocation has at most one action in
flight:

    prepare → launch (create, start, look up endpoints) → running
    running → exit → launch again, immediately the first time, then with exponential backoff
    running → drain → stop → remove, once its desired status is stopped
    running → drain → stop → launch again, if its instance is kept and it is placed again, as in a restart
    running → stop → launch again, if its permit suspends it for a while

Safety rules:

- A failed launch may still have taken effect, and engine events may be late. Such doubts are resolved by listing the
  instances; until then the allocation is left alone.
- Nothing is launched or removed before the runtime has listed its instances, so an instance that outlived the agent is
  adopted, never duplicated. The listing is repeated after an engine outage.
- An orphaned instance is removed only if the assignments come from a loaded state, never from an empty one.
- A replica is stopped only after the proxies have drained it.
- A service is restarted whatever its exit code; a job completes on its first success. A service that may finish
  completes only if the engine confirms that nothing stopped it, so that a server comes back after a reboot.
- A replica that `docker stop` has stopped stays so, until it is started, placed again, or the engine has reconnected.
- An unavailable engine does not count as a failed attempt: the allocation waits for it.

The machine does not poll: exits, removals and engine restarts arrive as events, and `deadline()` returns when the next
backoff expires.
"""
