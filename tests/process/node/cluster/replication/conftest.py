"""A cluster's authority for tests that run a mesh."""

from tests.process.node.mesh.conftest import cluster

__all__ = ["cluster"]
