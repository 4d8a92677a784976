"""Several hosts on one machine, each with its own network, root file system, processes and container engine.

`cluster.running_cluster` is the entry point, `host.Host` drives one host, and `engines` selects what runs containers.
The operator's commands come from a `workstation`.
`python -m tests.bed` offers the same hosts to shell scripts. All of it needs root.

The hosts share a kernel. A power cut kills every process of a host at once. It discards unsynced writes only on a
host that has a disk of its own.
"""
