"""Measure what the language model adds to alert summaries: `python -m simulations.bench.summaries --help`.

`write` summarizes recorded incidents with a node's code and writes a blind comparison, and `score` counts a judge's
verdicts on it. `lines` measures the choice of a log line. Without `--model`, a fixed rule chooses, as a control.
`accounts` writes accounts for a judge and times their first words; `account_labels.toml` has one run's verdicts.
"""
