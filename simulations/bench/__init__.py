"""Benchmarks that run real processes in real time. Run them with `python -m simulations.bench [NAME...]`.

Each benchmark returns `report.Measurement` rows: a result, usually a baseline from the same run, and a goal. Modules
named `*_process` or `*_member` are their subprocesses; `node_process` and `docker_sandbox` start nodes and private
Docker engines. The recorded results are in `orca/docs/benchmarks.md`.
"""
