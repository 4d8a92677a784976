"""Alerts, evaluated on demand from the event logs of all nodes.

An alert is a function of events, operator actions and the current time; only past diagnoses are stored. Nodes that see
the same events therefore report the same alerts, a restart loses none, a healed partition leaves no duplicates, and a
node does no work unless asked or something fails. Evaluation reads the newest 1,000 events plus the older ones that
alerts depend on, which each node retains separately (`event_retention.py`). An alert thus outlives any number of other
events. Alerts that resolved before the newest 1,000 may be missing, and the response says so.

A rule (`node.monitoring.alert_rules`, evaluated by `rule_engine.py`) lists the event kinds that raise and clear it,
the count required within a window, a hold time, and a quiet period after which it resolves. It counts per replica and
groups by service or member, so 40 replicas or 40 observers produce one alert. An out-of-memory kill is not also counted
as a crash loop.

Alert text (`templates.py`, `possible_causes.py`) comes from templates over counts, names and exit codes. Untrusted
text, such as runtime messages, is only quoted, after `node.core.secrets.redaction`. Firing alerts then get an impact, a
headline and a summary (`diagnosis`, `summaries`). Status reads them from `alert_snapshot.py`.

A failed node inhibits every alert that concerns only that node, since 40 alerts about its replicas would add nothing.
An inhibiting alert lists the alerts that it replaces.

Acknowledgements, manual resolutions and silences are desired state (`consensus.state.handlers.alerts.marks_and_rules`),
which `acknowledgements.py` merges into the response. A manual resolution also affects evaluation: earlier events no
longer count, and later ones start from zero.

A runtime is reported down only if the events show that it was once up: a node without Docker is not a fault.

Metrics (memory, disks, error rates, latency, clocks, certificates) also arrive as events. Each node applies hold times
and hysteresis to its own metrics and records when one crosses a threshold or recovers (`node.monitoring.timeseries`).

Limitation: an external Serf agent reports neither suspicions nor refutations, so those two rules never fire with it.
"""
