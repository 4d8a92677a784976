"""Retention and disk faults."""

import errno
import random

import pytest

from node.workloads.log_archive import retention
from tests.unit.node.workloads.log_archive.archive import MIB, Archive, origin

DAY_MS = 86_400_000
NOISE = [random.Random(0).randbytes(40_000).hex()]


@pytest.mark.parametrize("name", ["shop/noisy", "shop/job-2027011508{:02}", "other/service{}"])
def test_noisy_service_job_or_project_evicts_only_its_own_lines(tmp_path, name):
    archive = Archive(tmp_path, disk_bytes_max=MIB)
    for _ in range(3):
        archive.add(NOISE)
    for number in range(40):
        archive.add(NOISE, origin(name.format(number), f"b{number}"), is_closed=True)
        assert archive.used_bytes() <= MIB
    archive.restart()
    assert archive.search(service="shop/web") == (NOISE * 3, "")
    assert "reached logs.disk_bytes_max" in archive.search()[1]


def test_evicting_all_lines_of_a_running_replica_keeps_its_cursor(tmp_path):
    archive = Archive(tmp_path, disk_bytes_max=MIB)
    archive.add(["old"])
    cursor = archive.store.cursor("aaaa")
    for _ in range(30):
        archive.add(NOISE, origin(allocation="bbbb"))
    archive.restart()
    assert (archive.search(grep="old")[0], archive.store.cursor("aaaa")) == ([], cursor)


def test_lines_expire_after_seven_days_and_a_search_of_that_time_says_so(archive):
    for day in range(9):
        archive.add([str(day)], is_closed=day == 8)
        archive.now_ms += DAY_MS - 10
    archive.store.sweep()
    archive.restart()
    assert archive.search(since_ms=archive.now_ms - 7 * DAY_MS) == (list("2345678"), "")
    assert "keeps them for 7d" in archive.search(since_ms=0)[1]
    archive.now_ms += 7 * DAY_MS
    archive.store.sweep()
    assert [one.name for one in archive.directory.iterdir()] == ["ledger.json"]


def test_archive_leaves_a_tenth_of_the_disk_free_and_shrinks_for_other_data(archive, monkeypatch):
    monkeypatch.setattr(retention, "FLOOR_BYTES", MIB // 4)
    archive.others_bytes = 898 * MIB
    for _ in range(60):
        archive.add(NOISE)
        assert archive.used_bytes() <= 2 * MIB
    assert archive.used_bytes() > MIB
    archive.others_bytes += MIB
    archive.store.sweep()
    assert archive.used_bytes() <= MIB


def test_lines_are_searchable_on_a_full_disk_and_written_when_there_is_space(archive):
    archive.add(["before"])
    used, archive.others_bytes = archive.used_bytes(), archive.total_bytes
    archive.add(["during"], is_closed=True)
    assert (archive.search()[0], archive.used_bytes()) == (["before", "during"], used)
    archive.store.sweep()
    archive.others_bytes = 0
    archive.store.sweep()
    archive.restart()
    texts, notices = archive.search()
    assert texts == ["before", "during"]
    assert "its disk was full" in notices


def test_period_of_a_full_disk_survives_a_restart_although_no_file_can_be_created(archive):
    (archive.directory / "partial").mkdir()
    archive.others_bytes = archive.total_bytes
    archive.store.sweep()
    archive.restart()
    assert "its disk was full" in archive.search()[1]


@pytest.mark.parametrize(
    ("damage", "left"),
    [(lambda one: one[:-1], 2), (lambda one: b"", 0), (lambda one: one[:60_000] + b"flip" + one[60_004:], 2)],
)
def test_damage_costs_only_its_block_and_is_reported(archive, damage, left):
    for _ in range(3):
        archive.add(NOISE, is_closed=True)
    archive.store.sweep()
    (path,) = archive.directory.glob("*.last")
    path.write_bytes(damage(path.read_bytes()))
    archive.restart()
    texts, notices = archive.search()
    assert texts == NOISE * left
    assert "damaged" in notices


@pytest.mark.parametrize(("call", "restarts"), [("read_bytes", False), ("read_bytes", True), ("iterdir", True)])
@pytest.mark.parametrize("code", [errno.EMFILE, errno.EACCES])
def test_file_that_cannot_be_read_for_a_while_is_not_overwritten(archive, monkeypatch, call, restarts, code):
    def refuse(_):
        raise OSError(code, "cannot open")

    archive.add(["before"])
    archive.now_ms += DAY_MS // 24
    with monkeypatch.context() as patch:
        patch.setattr(f"pathlib.Path.{call}", refuse)
        if restarts:
            archive.restart()
        if call == "iterdir":  # the simulated disk lists the directory too
            patch.undo()
        archive.add(["during"], is_closed=True)
        archive.store.sweep()
    archive.store.sweep()
    archive.restart()
    assert archive.search()[0] == ["before", "during"]
    assert archive.search(until_ms=archive.now_ms - 60_000)[0] == ["before"]


def test_sealing_compresses_a_slow_log_and_survives_an_interruption(archive):
    texts = [f"GET /orders/{number} 200" for number in range(200)]
    for text in texts:
        archive.add([text], is_closed=True)
    (path,) = archive.directory.glob("*.open")
    content = path.read_bytes()
    archive.store.sweep()
    path.write_bytes(content)
    archive.restart()
    assert archive.search() == (texts, "")
    assert archive.used_bytes() < len("".join(texts)) / 4


def test_lines_do_not_expire_by_a_clock_that_is_not_trusted(archive):
    archive.add(["kept"], is_closed=True)
    archive.now_ms += 365 * DAY_MS
    archive.store.sweep(trusts_clock=False)
    archive.now_ms -= 365 * DAY_MS
    assert archive.search() == (["kept"], "")
