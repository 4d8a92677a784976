"""Benchmark of alert diagnosis: `python -m simulations.bench.system.incidents`.

It needs root, Docker and `docker-registry`.

Each incident deploys a working project on a real node, breaks it, waits for an alert and scores the public API's
output against a label. The incidents and their labels are model-labelled: a language model wrote them and compared
each label with the recorded logs.

`catalog` has the incidents. The scores do not show whether an alert names the right change or proposes a useful fix,
so those are labelled by reading what `--record` writes. So are the summaries of `nights`. Do not tune on either.

The root service is the one that an operator has to change or start to end the incident.

`multi_host` has the incidents that need three hosts. `healthy_hour` checks that a healthy project raises no alert.
"""
