from tests.support.node.store_fixtures import directory, environment, store

__all__ = ["directory", "environment", "store"]
