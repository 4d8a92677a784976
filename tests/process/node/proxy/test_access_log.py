"""Access log formats, and the secrets that they omit."""

import json
from pathlib import Path

import pytest
import trio

from node.proxy import access_log
from node.proxy.access_log import AccessLog, open_access_log
from node.proxy.access_log_format import AccessFormat, AccessRecord, format_line
from orca.model.ids import AllocationId, ServiceId
from orca.model.units import WallMs
from tests.support.node.proxy.proxy_world import proxy_world

ONE = AccessRecord(
    ended_at_ms=WallMs(1_704_067_200_042),
    client="203.0.113.9",
    scheme="https",
    method=b"GET",
    host="shop.example",
    target="/cart?token=hunter2",
    minor=1,
    lines=[
        b'user-agent: a\\b"c\xe9',
        b"Referer: https://me:secret@other.example/from?id=7",
        b"Cookie: session=hunter2",
    ],
    status=200,
    sent=12,
    seconds=0.0015,
    request_id=b"abc",
    service=ServiceId("shop/web"),
    copy=AllocationId("aaaa"),
)


def test_combined_format_is_standard_and_omits_secrets() -> None:
    assert format_line(ONE, AccessFormat.COMBINED, shows_queries=False) == (
        b'203.0.113.9 - - [01/Jan/2024:00:00:00 +0000] "GET /cart?... HTTP/1.1" 200 12 '
        b'"https://other.example/from?..." "a\\\\b\\"c\\xe9"\n'
    )


def test_json_line_includes_replica_and_duration() -> None:
    line = format_line(ONE, AccessFormat.JSON, shows_queries=False)
    assert b"hunter2" not in line
    assert json.loads(line) == {
        "time": "2024-01-01T00:00:00.042Z",
        "client": "203.0.113.9",
        "scheme": "https",
        "method": "GET",
        "host": "shop.example",
        "path": "/cart?...",
        "status": 200,
        "bytes": 12,
        "duration_ms": 1.5,
        "service": "shop/web",
        "copy": "aaaa",
        "request_id": "abc",
        "agent": 'a\\b"cé',
    }
    assert json.loads(format_line(ONE, AccessFormat.JSON, shows_queries=True))["path"] == "/cart?token=hunter2"


async def test_fast_path_slow_path_and_proxy_pages_are_all_logged(tmp_path: Path) -> None:
    path = tmp_path / "access.log"
    log = AccessLog(path, AccessFormat.JSON)
    async with proxy_world(access_log=log, trusted_networks=["127.0.0.1/32"]) as world:
        await world.serve_by()
        client = await world.client()
        await client.send(b"GET /long HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 192.0.2.7, 127.0.0.1\r\n\r\n")
        await client.answer()
        await world.ask(b"GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n")
    async with proxy_world(access_log=log) as world:
        await world.serve_by()
        client = await world.client()
        for target in (b"/first?a=1", b"/second?b=2"):
            await client.send(b"GET %b HTTP/1.1\r\nHost: a\r\n\r\n" % target)
            await client.answer()
    lines = [json.loads(line) for line in path.read_text().splitlines()]
    seen = [(one["client"], one["path"], one["status"], one["bytes"], one["copy"]) for one in lines]
    assert seen[0] == ("192.0.2.7", "/long", 200, 2, "alloc-a")
    assert seen[1][:3] == ("127.0.0.1", "", 400)
    assert seen[2:] == [("127.0.0.1", f"/{which}?...", 200, 2, "alloc-a") for which in ("first", "second")]
    assert path.stat().st_mode & 0o777 == 0o600


async def test_slow_disk_drops_lines_instead_of_growing_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, autojump_clock: trio.testing.MockClock
) -> None:
    monkeypatch.setattr(access_log, "WAITING_MAX", 2)
    log = AccessLog(tmp_path / "missing" / "access.log", AccessFormat.JSON)
    for _ in range(3):
        log.add(ONE)
    assert log.dropped == 1
    with trio.move_on_after(1):
        await log.run()
    assert log.dropped == 3


async def test_full_files_are_rotated_and_the_oldest_is_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(access_log, "FILE_BYTES_MAX", 10)
    log = open_access_log("combined", tmp_path, shows_queries=False)
    assert log is not None
    for _ in range(access_log.FILES_KEPT + 3):
        log.add(ONE)
        with trio.move_on_after(0):
            await log.run()
    assert _lines_in(tmp_path) == dict.fromkeys(("access.log", *(f"access.log.{n}" for n in range(1, 5))), 1)


def _lines_in(directory: Path) -> dict[str, int]:
    return {path.name: path.read_bytes().count(b"\n") for path in directory.iterdir()}
