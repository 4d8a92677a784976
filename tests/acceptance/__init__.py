"""Acceptance tests: real Postgres, Redis, nginx and Flask on three hosts with separate file systems.

Run them as root with `python -m pytest tests/acceptance`. They need dockerd, Docker's buildx and compose plugins,
docker-registry, debootstrap and git. The first run builds image layers from Debian and Python packages and caches them
in `~/.cache/orca-tests`.

Each test module is one scenario on one cluster, and its tests are steps that run in order. To add a step, add a test
that acts through the command line (`host.orca(...)`) and ends with the scenario's check.

The hosts share a kernel. A power cut kills every process of a host at once, but does not discard unsynced writes.
"""
