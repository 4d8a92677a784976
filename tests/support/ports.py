"""Ports for the processes that tests start. Parallel test runs and `orca demo` share one set of reservations."""

from orca.cli.demos.ports import free_port

__all__ = ["free_port"]
