"""The one entry point that migrates a data directory."""

from types import SimpleNamespace

from node.agent.migrations import migrate
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from node.store.raft_log_store import FileLogStore
from node.workloads.log_archive.store import DIRECTORY_NAME
from orca.config import NodeConfig
from tests.process.node.agent.test_raft_log_migration import put_old_log
from tests.support.contracts.log_store import entries_from
from tests.unit.node.workloads.log_archive.archive import START_MS, Archive

PREVIOUS_LOG = (
    '{"allocation":"abcd","service":"shop/web","slot":0,"revision":1,"removed_at_ms":1799999999000,"size_bytes":9}\n'
    '{"at_ms":5,"stream":"stderr","text":"key hunter2","redacted":"key [redacted]"}\n'
)


def start(path):
    with DataDirectory.open(path) as directory, Environment.open(directory, map_bytes_max=2**22) as environment:
        migrate(directory, environment, NodeConfig(), SimpleNamespace(wall=lambda: START_MS))
        with FileLogStore.open(environment) as log:
            return log.load()


def test_raft_log_is_in_its_file_at_every_start(tmp_path):
    with DataDirectory.open(tmp_path) as directory, Environment.open(directory, map_bytes_max=2**22) as environment:
        put_old_log(environment, entries_from(3, 3))
    assert [start(tmp_path).entries for _ in range(2)] == [entries_from(3, 3)] * 2


def test_previous_logs_are_archived_once_even_if_a_crash_kept_their_files(tmp_path):
    old = tmp_path / "previous-logs"
    for _ in range(2):
        old.mkdir()
        (old / "abcd.jsonl").write_text(PREVIOUS_LOG)
        start(tmp_path)
        assert not old.exists()

    archive = Archive(tmp_path)
    archive.directory = tmp_path / DIRECTORY_NAME
    archive.restart()
    assert archive.search()[0] == ["key hunter2"]
    assert archive.search(redacted=True)[0] == ["key [redacted]"]
    assert archive.search(redacted=True, grep="hunter")[0] == []
    archive.tail.close()


def test_current_directory_is_left_as_it_is(tmp_path):
    def contents():
        return {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file() and "lock" not in path.name}

    start(tmp_path)
    before = contents()
    start(tmp_path)
    assert contents() == before
