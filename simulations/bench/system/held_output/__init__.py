"""The part `output` of the benchmark `takeover`: what it costs to hold reads and outgoing calls.

Release 0.6.0 holds neither, so it is the baseline. `rows` lists what is measured. `caller` runs in a replica, and
calls the `servers` outside the cluster. The clusters and the app are those of `held_writes`.
"""
