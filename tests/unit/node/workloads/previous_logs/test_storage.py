"""The limits and the files of the logs of replaced replicas."""

import stat

from node.workloads.previous_logs import retention
from node.workloads.previous_logs.retention import KeptLog, expired
from node.workloads.previous_logs.store import KeptLine, LogFiles


def kept(number, service="shop/web", size_bytes=1):
    return KeptLog(
        allocation=f"a{number}", service=service, slot=0, revision=1, removed_at_ms=number, size_bytes=size_bytes
    )


def line(text):
    return KeptLine(at_ms=1, stream="stdout", text=text)


def test_service_that_is_replaced_often_loses_only_its_own_oldest_logs():
    logs = [kept(0, "shop/db"), *(kept(n) for n in range(1, retention.SERVICE_REPLICAS_MAX + 3))]
    assert expired(logs, 100) == ["a2", "a1"]


def test_oldest_logs_are_deleted_over_the_count_or_size_limit():
    assert expired([kept(n, f"p/{n}") for n in range(retention.NODE_REPLICAS_MAX + 1)], 10_000) == ["a0"]
    assert expired([kept(n, f"p/{n}", retention.NODE_BYTES_MAX // 2) for n in range(3)], 10) == ["a0"]


def test_old_logs_expire():
    assert expired([kept(1), kept(2)], retention.AGE_MS_MAX + 2) == ["a1"]


def test_large_log_keeps_its_end_in_a_private_file(tmp_path):
    files = LogFiles(tmp_path)
    log = files.write(kept(1), [line(f"{n} " + "x" * 10_000) for n in range(100)])
    assert retention.REPLICA_BYTES_MAX - 11_000 < log.size_bytes <= retention.REPLICA_BYTES_MAX
    assert files.read("a1")[-1].text.startswith("99 ")
    assert files.scan() == [log]
    assert [stat.S_IMODE(path.stat().st_mode) for path in tmp_path.iterdir()] == [0o600]


def test_files_corrupt_by_a_power_cut_lose_only_the_corrupt_part(tmp_path):
    files = LogFiles(tmp_path)
    log = files.write(kept(1), [line("one"), line("two")])
    path = tmp_path / "a1.jsonl"
    path.write_bytes(path.read_bytes()[:-5])
    (tmp_path / "a2.jsonl").write_bytes(b"\0\xff" * 10)
    (tmp_path / "a3.part").write_bytes(path.read_bytes())
    assert files.scan() == [log]
    assert files.read("a1") == [line("one")]
    assert list(tmp_path.iterdir()) == [path]
