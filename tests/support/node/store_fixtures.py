"""Fixtures for a data directory with its stores. A `conftest.py` imports them."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from node.store.raft_log_store import FileLogStore


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[DataDirectory]:
    with DataDirectory.open(tmp_path / "data") as opened:
        yield opened


@pytest.fixture
def environment(directory: DataDirectory) -> Iterator[Environment]:
    """A store with a map of 1 MiB."""
    with Environment.open(directory, map_bytes_max=2**20) as opened:
        yield opened


@pytest.fixture
def store(environment: Environment) -> Iterator[FileLogStore]:
    """The Raft log in the same directory."""
    with FileLogStore.open(environment) as opened:
        yield opened
