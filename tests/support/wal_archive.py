"""The WAL archive on real restic and the servers of `postgres_members`, without a cluster."""

import contextlib
import io
import secrets
import shutil
import subprocess
import tarfile
import time
from functools import partial
from types import SimpleNamespace

import trio

from consensus.state.cluster import ClusterState
from consensus.state.commands.base import SCHEMA
from consensus.state.records.backup_repository import RepositoryRecord, RepositorySettings
from node.app_data.backups.coverage import BackupItem
from node.app_data.backups.omissions import Servers
from node.app_data.backups.postgres_backup import DataDirectory
from node.app_data.backups.repository.catalog import VOLUME, Origin, Part, part_tags
from node.app_data.backups.repository.peer_rpc import Result, WriteVolume
from node.app_data.backups.repository.restic import Restic
from node.app_data.backups.repository.wal_archive import WalArchive, lineage
from node.app_data.backups.repository.wal_capture import WalSource
from node.app_data.backups.repository.wal_recovery import Recovery
from node.app_data.backups.repository.wal_replay import recover, wal_tar
from node.app_data.backups.repository.wal_shipper import WalShipper
from node.app_data.backups.volume_reader import BaseBackupReader
from node.runtime.interface import LogStream
from orca.backups.recovery_key import make_recovery_key, repository_access
from tests.support.postgres_members import HOME

COPY = BackupItem("shop/data", "1", "n1", ())
DIRECTORY = DataDirectory(f"{HOME}/volume", "data", True)


def now_ms():
    return time.time_ns() // 1_000_000


@contextlib.asynccontextmanager
async def run_in(server, request):
    # Debian builds BusyBox's tar without -T.
    words = (word.replace("| tar -c", f"| {shutil.which('tar')} -c") for word in request.command)
    command = server.inside(*words, user=(request.user or "0").partition(":")[0])
    done = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    output = [(LogStream.STDOUT, done.stdout[at : at + 2**16]) for at in range(0, len(done.stdout), 2**16)]
    output += [(LogStream.STDERR, done.stderr), None]

    async def receive():
        return output.pop(0)

    async def exit_code():
        return done.returncode

    yield SimpleNamespace(receive=receive, exit_code=exit_code)


class Archive:
    """Plays the runner's session and the node of `server`."""

    cluster, since_ms = "c", 1
    record = RepositoryRecord(settings=RepositorySettings(url=""), since_ms=1, runner="n1")
    state = ClusterState(schema=SCHEMA)

    def __init__(self, directory, server):
        self.directory, self.server, self.peers = directory, server, self
        self.restic = Restic(repository_access(str(directory / "repository"), make_recovery_key()[0], {}), None)
        self.shipper = WalShipper()

    @property
    def source(self):
        return WalSource(partial(run_in, self.server), DIRECTORY)

    async def call(self, _node, request, *, produce=None, send=None):
        if isinstance(request, WriteVolume):
            return await self._replay(request.replay, produce)
        assert not await self.source.refusal(is_replicated=False)
        mark, continues = await self.source.read(request.previous, send)
        return Result(mark=mark, continues=continues)

    async def ship(self):
        track = self.shipper.track(self, COPY)
        await self.shipper.ship(self, track)
        return track

    async def make_base(self):
        async def store():
            origin, sizes = Origin(id=secrets.token_hex(6), cluster="c", since_ms=1, at_ms=now_ms()), []
            run = partial(run_in, self.server)
            reader = BaseBackupReader(storage="", served_by="", servers=Servers(), open_exec=run, directory=DIRECTORY)

            async def produce(send):
                async with reader.open() as pieces:
                    async for piece in pieces:
                        sizes.append(len(piece))
                        await send(piece)

            await self.restic.store(part_tags(origin, COPY.volume), produce)
            times = {"at_ms": origin.at_ms, "until_ms": now_ms()}
            return Part(id=origin.id, kind=VOLUME, name=COPY.volume, method="postgres", size_bytes=sum(sizes), **times)

        await self.shipper.with_base(self, COPY, store)
        track = self.shipper.track(self, COPY)
        assert (track.failure, track.behind_since) == ("", None)

    async def periods(self):
        return WalArchive(await self.restic.catalog()).periods(lineage("c", self.record))

    async def restore(self, at_ms, alter=lambda point: point):
        """Replace the server's data and start it as a plain one. Return the instant that it has."""
        catalog = await self.restic.catalog()
        point = alter(WalArchive(catalog).find(lineage("c", self.record), COPY.volume, COPY.name, at_ms))
        await Recovery(self, catalog, point).write("n1", WriteVolume(volume="", storage=None, overwrite=True))
        await self.replace_data(self.server.directory / "base/volume/data")
        return point.at_ms

    async def replace_data(self, directory):
        await self.server.kill()
        shutil.rmtree(self.server.data)
        subprocess.run(["cp", "-a", directory, self.server.data], check=True)  # noqa: ASYNC221
        await self.server.start(is_plain=True)

    async def _replay(self, replay, produce):
        received = bytearray()

        async def collect(piece):
            received.extend(piece)

        await produce(collect)
        assert len(received) == replay.base_bytes + replay.mark.end - replay.start
        sender, receiver = trio.open_memory_channel(1)
        with sender:
            sender.send_nowait(bytes(received[replay.base_bytes :]))
        wal = b"".join([piece async for piece in wal_tar(replay, receiver)])
        for name, content in (("base", received[: replay.base_bytes]), ("wal", wal)):
            shutil.rmtree(self.server.directory / name, ignore_errors=True)
            with tarfile.open(fileobj=io.BytesIO(content)) as tar:
                tar.extraction_filter = lambda entry, _: entry
                tar.extractall(self.server.directory / name, numeric_owner=True)
        await recover(partial(run_in, self.server), replay, f"{HOME}/base/volume", f"{HOME}/wal/volume")
