"""The checks of an update read real SQLite files and real responses."""

import contextlib
import sqlite3
from functools import partial

import pytest
import trio

from node.workloads.inspection.messages import Page
from node.workloads.inspection.pages import fetch_page
from node.workloads.inspection.sqlite_files import describe_sqlite_files
from orca.model.replicas.allocation import Endpoint
from orca.model.updates.findings import PageFinding

RESPONSES = {
    b"/": b"302 Found\r\nLocation: https://a.test/login?nonce=1",
    b"/login?nonce=1": b"500 Oops",
    b"/sso": b"302 Found\r\nLocation: https://id.test/login?nonce=1",
    b"/loop": b"302 Found\r\nLocation: loop",
    b"/garbage": b"nonsense",
}


async def respond(stream):
    target = (await stream.receive_some()).split()[1]
    await stream.send_all(b"HTTP/1.1 " + RESPONSES[target] + b"\r\n\r\n")


@pytest.mark.parametrize(
    ("path", "status", "location"),
    [("/", 500, "/login"), ("/sso", 302, "id.test/login"), ("/loop", 302, "/loop"), ("/garbage", 0, "")],
)
async def test_page_is_followed_only_within_its_replica(nursery, path, status, location):
    (listener,) = await nursery.start(partial(trio.serve_tcp, respond, 0, host="127.0.0.1"))
    endpoint = Endpoint(port=80, host="127.0.0.1", host_port=listener.socket.getsockname()[1])
    finding = await fetch_page(endpoint, Page(address="", port=80, host="a.test", path=path))
    assert finding == PageFinding(status=status, location=location)


async def test_sqlite_files_are_found_by_content_and_read_with_their_wal(tmp_path):
    volume = tmp_path / "snapshot" / "data"
    volume.mkdir(parents=True)
    (volume / "link.db").symlink_to(volume / "store")
    (volume / "outside").symlink_to(tmp_path)
    (volume / "broken.db").write_bytes(b"SQLite format 3\0".ljust(4096, b"x"))

    with contextlib.closing(sqlite3.connect(volume / "store")) as database:
        database.execute("pragma journal_mode = wal")
        database.executescript('create table "odd "" name" as select 1; create table unused (id)')
        findings = await describe_sqlite_files(volume.parent, tmp_path / "scratch", verifies=True)

    assert findings.keys() == {"SQLite data/store", "SQLite data/broken.db"}
    store = findings["SQLite data/store"]
    assert (store.filled_tables, store.empty_tables, store.is_verified) == (('odd " name',), ("unused",), True)
    assert store.rows == {'odd " name': 1}
    assert "not a database" in findings["SQLite data/broken.db"].damage
    assert not (tmp_path / "scratch").exists()
