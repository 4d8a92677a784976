"""Every line of a runtime's log reaches the archive once, or is reported as missing."""

import random
import shutil
from contextlib import aclosing

import pytest

from node.core.monitoring.log_export_queue import ExportBatch, LogExportQueue
from node.runtime.interface import LogLine, LogStream
from node.workloads.log_archive.api_tail import ApiTail
from node.workloads.log_archive.blocks import Cursor, Loss
from node.workloads.log_archive.file_tail import LINE_END_MS
from node.workloads.log_archive.flood_limit import FloodLimit


@pytest.mark.parametrize("seed", range(8))
def test_restarts_torn_appends_and_rotation_neither_lose_nor_repeat_a_line(archive, seed):
    rng, printed = random.Random(seed), []
    for _ in range(25):
        texts = [rng.choice(["same", "", f"é {len(printed)}"]) for _ in range(rng.randrange(1, 9))]
        archive.print(*texts, after_ms=rng.choice([0, 0, 1, 1000, -5]))
        printed += texts
        if rng.random() < 0.3:
            archive.rotate()
        sizes = {one: one.stat().st_size for one in archive.directory.glob("*.open")}
        archive.copy()
        if rng.random() < 0.5:
            for path, size in sizes.items():
                path.write_bytes(path.read_bytes()[: rng.randint(size, path.stat().st_size)] + bytes(rng.randrange(30)))
            archive.restart()
            archive.copy()
    assert archive.search() == (printed, "")


def test_log_that_was_moved_to_another_disk_continues_by_time(archive, tmp_path):
    archive.print("a", "a")
    archive.copy()
    archive.print("a", after_ms=0)
    shutil.copy(archive.files.path, tmp_path / "copy").replace(archive.files.path)
    archive.restart()
    archive.copy()
    assert archive.search() == (["a"] * 3, "")


def test_long_lines_are_stored_and_searched_whole_wherever_a_read_ends(archive):
    printed = ["short", "a" * 40_000, *["b" * 100_000] * 5, "c" * 16_384, "between", "d" * 2**20, "last"]
    archive.print(*printed)
    archive.copy()
    assert archive.search() == (printed, "")
    assert archive.search(grep="^a+$") == (["a" * 40_000], "")


def test_long_line_is_stored_once_its_end_follows_even_after_a_rotation_and_a_restart(archive):
    archive.print("before")
    archive.print("x" * 32_768, end="")
    archive.print("meanwhile", stream="stderr")
    archive.copy()
    assert archive.search() == (["before"], "")

    archive.rotate()
    archive.restart()
    archive.print("end")
    archive.copy()
    assert archive.search() == (["before", "meanwhile", "x" * 32_768 + "end"], "")


@pytest.mark.parametrize(("waited_ms", "is_last"), [(LINE_END_MS, False), (0, True)])
def test_long_line_that_never_ends_is_stored_as_it_is(archive, waited_ms, is_last):
    archive.print("x" * 32_768, end="")
    archive.now_ms += waited_ms
    archive.copy(is_last=is_last)
    assert archive.search() == (["x" * 32_768], "")


def test_end_of_a_deleted_log_is_still_read(archive):
    archive.print("first")
    archive.copy()
    archive.print("last")
    archive.files.path.unlink()
    archive.copy()
    assert archive.search() == (["first", "last"], "")


@pytest.mark.parametrize("is_restarted", [False, True])
def test_lines_that_rotation_deleted_are_reported(archive, is_restarted):
    archive.print("first")
    archive.copy()
    if is_restarted:
        archive.restart()
    for text in "abcd":
        archive.rotate()
        archive.print(text, after_ms=60_000)
    archive.copy()
    texts, notices = archive.search()
    assert texts == ["first", *"bcd"]
    assert "between 2027-01-15T08:00:00Z and 2027-01-15T08:02:01Z: the runtime rotated" in notices
    assert archive.search(since_ms=archive.now_ms - 1) == (["d"], "")


@pytest.mark.parametrize("torn", [b'{"log":"ha', bytes(300_000), b"\xff\n"], ids=["cut", "zeros", "binary"])
def test_torn_entry_is_reported_and_the_next_one_kept(archive, torn):
    archive.print("before")
    archive.files.path.write_bytes(archive.files.path.read_bytes() + torn)
    archive.copy()
    archive.print("after")
    archive.copy()
    texts, notices = archive.search()
    assert texts == ["before", "after"]
    assert "damaged" in notices


def test_flood_is_counted_exactly_and_its_last_lines_are_kept(archive):
    archive.print(*range(9_000))
    archive.rotate()
    archive.print("panic")
    archive.copy(is_flood=True)
    texts, notices = archive.search()
    assert texts[-2:] == ["8999", "panic"]
    assert f"dropped {9_001 - len(texts):,} lines of shop/web" in notices


def test_flooding_services_share_a_rate_and_leave_the_others_theirs():
    limit = FloodLimit(100)
    for number in range(6):
        limit.charge(f"a/{number}", limit.allowance(f"a/{number}", 0), 0)
    assert [limit.allowance(one, 1) for one in ("a/0", "a/quiet")] == [50, 6000]


def test_full_export_queue_drops_the_lines_of_the_noisiest_service():
    queue = LogExportQueue(1000)
    for service in ["a/quiet"] + ["a/noisy"] * 20:
        queue.put(ExportBatch(service, "id", 1, [0], b"\0", [""]))
    assert [one.service for one in queue.take(10**6)] == ["a/quiet"] + ["a/noisy"] * 9
    assert queue.counts == {("dropped",): 11}


class Engine(list):
    def logs(self, allocation, *, tail, since_ms):
        async def lines():
            for at_ms in self[-tail:]:
                if at_ms > (since_ms or 0):
                    yield LogLine(at_ms=at_ms, stream=LogStream.STDOUT, text="same")

        return aclosing(lines())


async def test_reading_through_the_api_resumes_within_a_millisecond_and_reports_losses():
    engine, cursor, read = Engine(), Cursor(), []
    tail = ApiTail(engine, "aaaa")
    for more in ([5000] * 3, [5000] * 200, [], [5001, 5000], [5001] + [9000] * 5000, [9000]):
        engine += more
        for batch in await tail.read(cursor, 10**6):
            assert not batch.gaps
            cursor, read = batch.cursor, read + batch.lines.times_ms
    assert read == engine
    engine[:] = [9500] * 100
    for allowance, loss in ((0, Loss.FLOOD), (10**6, Loss.ROTATED)):
        assert (await tail.read(cursor, allowance))[0].gaps[0].loss is loss
