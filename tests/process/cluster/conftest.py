"""Start nodes and commands through the fork server."""

from tests.process.daemon.conftest import forked_processes

__all__ = ["forked_processes"]
