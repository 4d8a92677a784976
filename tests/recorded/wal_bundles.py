"""Print a WAL archive: `PYTHONPATH=CHECKOUT python -P tests/recorded/wal_bundles.py`.

The release's shipper writes it. The recording has what Orca hands to restic: the tags and files of each snapshot. The
server is a fake, because the base backup of a real one takes megabytes, and Orca stores WAL without parsing it.
"""

import hashlib
import json
import sys
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import trio

from consensus.state.cluster import ClusterState
from consensus.state.commands.base import SCHEMA
from node.app_data.backups.coverage import BackupItem
from node.app_data.backups.repository import wal_shipper
from node.app_data.backups.repository.catalog import Catalog, Origin, Part, ResticSnapshot, part_tags
from node.app_data.backups.repository.peer_rpc import Result
from node.app_data.backups.repository.wal_positions import Mark

COPY = BackupItem("shop/db", "1", "n-1", ())
SEGMENT_BYTES = 1024
WAL = hashlib.shake_128(b"wal").digest(8 * SEGMENT_BYTES)
"""The server's WAL, indexed by LSN. No range repeats, so a wrong offset shows."""


class Repository:
    """Stands in for restic. Each of `snapshots` has `tags`, and `files` in hex."""

    def __init__(self, snapshots):
        self.snapshots = snapshots

    async def catalog(self):
        listed = []
        for number, snapshot in enumerate(self.snapshots):
            listed.append(ResticSnapshot(str(number), datetime.fromtimestamp(number, UTC), tuple(snapshot["tags"])))
        return Catalog(listed)

    async def store_directory(self, tags, directory, _timeout_s):
        files = {path.name: path.read_bytes().hex() for path in sorted(directory.iterdir())}
        self.snapshots.append({"tags": list(tags), "files": files})

    async def extract(self, snapshot, directory):
        for name, content in self.snapshots[int(snapshot)]["files"].items():
            (directory / name).write_bytes(bytes.fromhex(content))


class Server:
    """A server whose WAL ends at the LSN `end`. Its clock shows that LSN too, in milliseconds."""

    def __init__(self, end, timeline=1, history=""):
        self.end = end
        self.timeline = timeline
        self.history = history

    async def call(self, _node, request, *, send):
        tail = self.end - 100
        await send(WAL[tail if request.previous is None else request.previous.end : self.end])
        mark = Mark(
            system="7301",
            segment_bytes=SEGMENT_BYTES,
            timeline=self.timeline,
            tail=tail,
            end=self.end,
            until_ms=self.end,
            history=self.history,
            digest="d1",
            service="shop/db",
            revision=3,
            path="data",
            has_other_files=True,
        )
        return Result(mark=mark, continues=request.previous is not None)


def session_of(repository, server, directory):
    """Return as much of a runner's session as shipping and recovery use."""
    state = ClusterState(schema=SCHEMA)
    return SimpleNamespace(
        cluster="c-test", since_ms=1, state=state, restic=repository, peers=server, directory=directory
    )


def running_container():
    """Return a context in which the shipper takes the server for running."""
    return patch.object(wal_shipper, "containers_writing", lambda *_: ["db"])


async def record(directory):
    repository = Repository([])
    server = Server(end=1000)
    session = session_of(repository, server, directory)

    async def store_base():
        origin = Origin(id="base", cluster="c-test", since_ms=1, at_ms=1100)
        repository.snapshots.append({"tags": part_tags(origin, COPY.volume), "files": {}})
        server.end = 1500
        fields = {"method": "postgres", "size_bytes": 4096, "omitted": "a tablespace"}
        return Part(id="base", kind="volume", name=COPY.volume, copy=COPY.name, at_ms=1100, until_ms=1400, **fields)

    shipper = wal_shipper.WalShipper()
    await shipper.with_base(session, COPY, store_base)
    server.end = 2500
    await shipper.flush(session, COPY)

    # After a failover, a new runner begins a bundle of its own on the next timeline.
    server.timeline = 2
    server.history = "1:2600"
    shipper = wal_shipper.WalShipper()
    for end in (3500, 4500):
        server.end = end
        track = await shipper.flush(session, COPY)
        assert not track.failure, track.failure
    return repository.snapshots


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch, running_container():
        sys.stdout.write(json.dumps(trio.run(record, Path(scratch)), indent=1) + "\n")
