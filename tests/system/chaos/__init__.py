"""A seeded random test on three real hosts: operator actions mixed with faults, under continuous traffic.

A run is a series of *episodes*. Each combines a few faults and actions (`schedule`), then undoes the faults, lets the
operator finish what they interrupted, and demands that the cluster converges (`run`). The steps follow from the seed;
their timing, and so their outcome, does not.

`workload` is what the operator has asked for; its containers run `server_program` and `client_program`. `traffic`
collects the responses, and `checks` judges them. An action may fail while a fault lasts. A check may never fail.
`uploads`, `streams` and `announcements` are the parts of the project that fails over, each with its own check.
"""
