"""Benchmark of the summaries of a period: `python -m simulations.bench.system.incidents.nights --record DIR`.

It needs root and Docker. A night is a three-minute script of outages, changes and people's actions, on a node or a
loopback cluster of its own. In the morning, the runner records what Orca says about it, beside the ground truth.

Nothing is scored. A labeller reads each recording, and judges whether a summary mentions every outage and whether it
has a false sentence. The nights and their ground truth are model-labelled. Do not read them while changing the alerts.
"""
