"""The node's metrics in the Prometheus text format.

Nothing is counted twice: each component keeps its own counters, `command_counters.py` counts Raft commands, and a
scrape reads them. `snapshot.py` collects the values, yielding to the event loop so that 1,000 services do not block it;
`exposition.py` formats them in a thread. Names and units follow Prometheus conventions: seconds and bytes, `_total` for
counters, and labels for dimensions that can be summed.
"""
