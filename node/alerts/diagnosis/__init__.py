"""Find the cause of an alert, and the service or host in which it started.

`collector.py` gathers what an operator would look at (`observations.py`): events, logs of current and replaced
replicas, listening sockets, limits, recent changes, and the same for the service's dependencies. The rest is pure:

1. `host_faults.py` lists the faulty hosts, and `host_causes.py` decides which services each explains.
2. `replica_causes.py` reads what Orca itself saw: start errors, OOM kills, failed health checks and sockets.
   `replication_causes.py` blames Orca's own held responses before any log is considered.
3. `log_analysis.py` picks the decisive line in the `log_window.py`, and matches it against `cause_catalog.py`.
4. `dependency_causes.py` decides whether another service is at fault, and `root_cause.py` follows such links.
   `attribution.py` decides whether a line concerns this service and time, or is only a guess.
5. `change_causes.py` weighs the recent changes in the project against that result.
6. `incident_grouping.py` and `host_incidents.py` merge the alerts of one incident into one.
7. `sightings.py`, `earlier_changes.py`, `headline.py` and `timeline.py` describe it.

A cause that comes from the words of a log line is a *guess*. It may choose where to look next, and may hold back a
rollback, but it reaches no headline and is the reason for no action.

`driver.py` is the only source of diagnoses for the API, status, `orca ask` and notifications. It examines only the
projects that the reader may see. Log lines are untrusted: they are redacted, quoted, and can only select among fixed
causes and commands. No model takes part.
"""
