"""Benchmark of incidents on three hosts: `python -m simulations.bench.system.incidents.multi_host`.

It needs what the system tests need. One cluster serves all incidents. Incidents of services run at the same time, in
separate projects. Incidents of hosts then run in turn, and each is undone before the next.

The score comes from the public API and a webhook channel. An incident whose fault cannot be shown to have taken effect
is an error. The incidents and their labels are model-labelled. The diagnosis was tuned on them.
"""
