"""Observability: events, metrics, traces and diagnostics.

`raft_command_events.py` derives events from Raft commands; `event_queries.py`, `event_merge.py` and `event_feed.py`
read them across nodes. `timeseries/` stores metrics and checks thresholds, `prometheus/` and `otlp/` export them, and
`doctor/` implements `orca doctor`.
"""
