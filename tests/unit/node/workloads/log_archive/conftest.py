import pytest

from tests.unit.node.workloads.log_archive.archive import Archive


@pytest.fixture(autouse=True)
def no_fsync(monkeypatch):
    monkeypatch.setattr("os.fsync", lambda _: None)


@pytest.fixture
def archive(tmp_path):
    made = Archive(tmp_path)
    yield made
    made.tail.close()
