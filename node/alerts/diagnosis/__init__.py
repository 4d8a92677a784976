"""Find the cause of an alert and the service in which it started.

`collector.py` gathers what an operator would look at (`observations.py`): events, logs of current and replaced
replicas, listening sockets, limits, the last spec change, and the same for the service's dependencies. The rest is
pure:

1. `replica_causes.py` reads what Orca itself saw: start errors, OOM kills, failed health checks and sockets.
2. `log_analysis.py` picks the decisive log line and matches it against `cause_catalog.py`. If nothing matches, the
   local model may choose a catalog entry (`model_classification.py`), which is marked as a guess.
3. `dependencies.py` finds the service that the line or the spec refers to.
4. `root_cause.py` combines these, and follows failing dependencies to the root service.
5. `incident_grouping.py` merges the alerts of one incident into one.
6. `summary_parts.py` reduces the result to what a summary needs.

`driver.py` caches observations and is the only source of diagnoses for the API, status, `orca ask` and notifications.
Only services of the same project are examined, so a diagnosis reveals nothing about another project. Log lines are
untrusted: they are redacted, quoted, and can only select among fixed causes and commands.
"""
