"""One voter process of the Raft benchmark. `simulations.bench.consensus` starts three.

Runs only the Raft parts of a node: `ReplicaDriver`, its log with every write synced, and the mesh. A listener accepts
writes from another process, as gRPC does for etcd. Each frame is a value to put. Frames that arrive together are
proposed together, and each gets a response once it is committed, applied and visible.

Commands arrive as lines on standard input; responses are lines of JSON.
"""

import gc
import logging
import random
import secrets
import sys
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec
import structlog
import trio

from consensus.driver import ReplicaDriver
from consensus.founding import founding_write
from consensus.replica import AppliedCommand, Replica
from consensus.scheduler.observed_state import ObservedState
from consensus.state.cluster import Outcome
from consensus.state.commands import AdmitNode, EncryptedEntry, PutDataKey, PutSecrets
from consensus.state.commands.base import SCHEMA
from node.cluster.replication.raft_transport import RaftTransport
from node.mesh.driver import Mesh, MeshAddress
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.stream_purpose import Purpose
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from node.store.raft_log_store import FileLogStore
from orca.errors import NodeUnreachableError, OrcaError
from orca.model.ids import LogIndex, NodeId, RequestId, SecretId
from orca.model.units import Instant, WallMs
from simulations.bench.stub_certificate_authority import AUTHORITY, CLUSTER, Authority

NAMES: Final = 1_000
"""Number of distinct secrets that the puts cycle through."""
MAP_BYTES: Final = 2 * 2**30


class SystemClock:
    """The host's clock."""

    def now(self) -> Instant:
        """Return monotonic seconds."""
        return Instant(time.monotonic())

    def wall(self) -> WallMs:
        """Return milliseconds since the Unix epoch."""
        return WallMs(time.time_ns() // 1_000_000)


class RandomIds:
    """A source of random ids."""

    def fresh(self) -> str:
        """Return a new 12-character id."""
        return secrets.token_hex(6)


class NullListener:
    """A replica listener that ignores state changes."""

    def applied(self, commands: list[AppliedCommand]) -> None:
        """Do nothing."""

    def noted(self, message: str) -> None:
        """Print the message to standard error."""
        print(message, file=sys.stderr)

    def store_refused(self, reason: str) -> None:
        """Exit: results are invalid once the disk is full."""
        raise SystemExit(reason)

    def restored(self) -> None:
        """Do nothing."""

    def group_changed(self) -> None:
        """Do nothing."""

    def outranked(self, epoch: int) -> None:
        """Exit: the benchmark never forces a new quorum."""
        raise SystemExit(f"superseded by epoch {epoch}")


class Member:
    """A voter and its client listener."""

    def __init__(self, name: str, folder: Path, ports: dict[str, int], kept: int) -> None:
        self.node = NodeId(name)
        self._ports = ports
        self._clock = SystemClock()
        self._directory = DataDirectory.open(folder)
        self._environment = Environment.open(self._directory, map_bytes_max=MAP_BYTES)
        store = self._store = FileLogStore.open(self._environment)
        voters = frozenset(map(NodeId, ports))
        rng = random.Random(secrets.randbits(64))
        credentials = Authority(folder.parent / AUTHORITY, CLUSTER).credentials(self.node)
        self._mesh = Mesh(self.node, rng, address_of=self._address_of, credentials=credentials)
        transport = RaftTransport(self._mesh, lambda peer, message: self.driver.receive(peer, message))
        if not store.load().last_index:
            store.write(founding_write(voters))
        replica = Replica(self.node, voters, store.load(), rng, RandomIds(), log_entries_kept=kept)
        self.driver = ReplicaDriver(
            replica,
            self._clock,
            write=store.save,
            load=store.load,
            beliefs=ObservedState,
            listener=NullListener(),
            transport=transport,
        )
        self._transport = transport
        self._next = 0
        self._name = secrets.token_hex(4)

    def _address_of(self, node: NodeId) -> MeshAddress | None:
        port = self._ports.get(node)
        return None if port is None else MeshAddress("127.0.0.1", port)

    async def run(self, door: int) -> None:
        """Serve until standard input closes."""
        async with trio.open_nursery() as nursery:
            handlers = {Purpose.RAFT: self._transport.serve}
            run = partial(self._mesh.run, stream_handlers=handlers, unreachable=self.driver.unreachable)
            await nursery.start(run, {}, "127.0.0.1", self._ports[self.node])
            nursery.start_soon(self.driver.run)
            await nursery.start(partial(trio.serve_tcp, self._serve, door, host="127.0.0.1"))
            gc.collect()
            gc.freeze()
            print("{}", flush=True)
            await self._serve_commands()
            nursery.cancel_scope.cancel()
        self._store.close()
        self._environment.close()

    async def _serve_commands(self) -> None:
        async for line in trio.wrap_file(sys.stdin):
            print(msgspec.json.encode(await self._handle_command(line.split())).decode(), flush=True)

    async def _handle_command(self, words: list[str]) -> dict[str, Any]:
        match words:
            case ["state"]:
                raft = self.driver.raft
                return {"leads": raft.is_leader, "term": raft.term, "applied": self.driver.applied_index}
            case ["prepare"]:
                await self._prepare()
                return {}
            case ["fill", count, size]:
                await self._fill(int(count), int(size))
                return {"applied": self.driver.applied_index}
            case ["wait", index]:
                started = time.monotonic()
                await self.driver.wait_applied(LogIndex(int(index)))
                return {"waited_s": time.monotonic() - started}
            case _:
                return {"error": f"unknown command {words}"}

    def _fresh(self) -> RequestId:
        self._next += 1
        return RequestId(f"{self._name}{self._next:x}")

    async def _prepare(self) -> None:
        """Create a data key so that secrets can be stored."""
        now = self._clock.wall()
        await self.driver.propose(AdmitNode(node=self.node, name=self.node, at_ms=now, schema=SCHEMA))
        key = PutDataKey(version=1, wrapped={self.node: bytes(32)}, request_id=self._fresh(), actor="bench", at_ms=now)
        outcome = await self.driver.propose(key)
        assert not outcome.error, outcome.message

    def _command(self, value: bytes) -> PutSecrets:
        request = self._fresh()
        secret = SecretId(f"bench/key{self._next % NAMES}")
        entry = EncryptedEntry(secret=secret, key_version=1, ciphertext=value)
        return PutSecrets(entries=(entry,), request_id=request, actor="bench", at_ms=self._clock.wall())

    async def _fill(self, count: int, size: int) -> None:
        value = bytes(size)
        while count > 0:
            ends = await self.driver.propose_all([self._command(value) for _ in range(min(count, 512))])
            _check(ends)
            count -= len(ends)

    async def _serve(self, stream: trio.SocketStream) -> None:
        frames = FrameStream(stream)
        sending = trio.Lock()

        async def put(values: Sequence[bytes]) -> None:
            ends = await self.driver.propose_all([self._command(value) for value in values])
            answers = [b"" if isinstance(end, Outcome) and not end.error else b"failed" for end in ends]
            async with sending:
                await frames.send(answers)

        try:
            async with trio.open_nursery() as nursery:
                while values := await frames.receive_some():
                    nursery.start_soon(put, values)
        except* NodeUnreachableError:
            pass  # the load generator disconnected


def _check(ends: Sequence[Outcome | OrcaError]) -> None:
    for end in ends:
        if isinstance(end, OrcaError):
            raise end
        assert not end.error, end.message


def main() -> None:
    """Build a member from the command line arguments, and run it."""
    structlog.configure(
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
        wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING),
    )
    name, folder, door, kept, *peers = sys.argv[1:]
    ports = {peer: int(port) for peer, _, port in (one.partition("=") for one in peers)}
    member = Member(name, Path(folder), ports, int(kept))
    trio.run(member.run, int(door))


if __name__ == "__main__":
    main()
