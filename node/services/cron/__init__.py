"""Services that run on a cron schedule or after events (`schedule` in their spec).

Such a service has no replicas of its own. For each scheduled time the leader starts a *run*: a job named
`<service>-<time in UTC>` with the service's workload (`schedule_policy.py` decides, `scheduler.py` proposes).

*At most once.* The scheduled time identifies the run and forms its name and request ID, so a run proposed twice, by two
leaders or after a lost response, is applied once. The newest run marks how far the schedule has been processed; the
last `RUNS_KEPT` finished runs are kept, so there always is one. The cluster does not restart a run unless the spec has
`restart = "on-failure"`.

*Missed runs.* A run starts within `GRACE_MS` of its time. If that was impossible (no quorum, all nodes down) it is
skipped, or with `missed = "run"` the latest missed one runs once, late. Times before the service was deployed or
changed are ignored. Removing a service removes its runs.

*Overlap.* While a run is active, the next is skipped (`forbid`), started anyway (`allow`), or started after the active
one is signalled to stop (`replace`). `orca stop` suspends the schedule and `orca start` resumes it.
Runs of every kind count (`consensus.scheduler.run_overlap`). One that blocks the next raises an alert, and so does one
that the leader stops at the schedule's `timeout`.

*Events.* Each event of a listed kind, in the service's project or in none, starts one run named `<service>-<event
time>-<checksum>` with the event in its environment (`event_trigger_queue.py` decides, `event_triggered_runs.py`
proposes). The leader follows the events of all nodes. A new leader rereads the last minute and recognizes existing runs
by request ID and name; older events from the time without a leader are ignored. Runs start in order, at least a second
apart. In a flood the newest `WAITING_MAX` events are queued, and the next run receives the number dropped. Events about
an event-triggered run or about the service itself start no run.
"""
