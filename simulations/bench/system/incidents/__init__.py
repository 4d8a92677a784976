"""Benchmark of alert diagnosis: `python -m simulations.bench.system.incidents`.

It needs root, Docker and `docker-registry`.

Each incident deploys a working project on a real node, breaks it, waits for an alert and scores the public API's
output against a label. The incidents and their labels are model-labelled: a language model wrote them and compared
each label with the recorded logs.

The `development` set is for tuning. The `held_out` set has its own applications and measures how well the diagnosis
generalizes, so do not read it or tune on it. The `on_call` set is labelled by reading what `--record` writes, because
the scores do not show whether an alert names the right change or proposes a useful fix.

The `unseen` set is labelled in the same way, for its offered fixes. One Orca command cures 18 of its 30
incidents, and none cures the other 12. The offered fixes are tuned on it.

The `fresh` set measures the wording of alerts, and `nights` their summaries of a period. Both are labelled by reading
the recordings. Do not tune on them.

The root service is the one that an operator has to change or start to end the incident.

`multi_host` has the incidents that need three hosts. `healthy_hour` checks that a healthy project raises no alert.
"""
