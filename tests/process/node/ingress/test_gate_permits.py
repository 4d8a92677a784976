"""A real gate confirms unchanged data on a real pool by itself, and nothing else."""

import math
import mmap
import os
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from consensus.state.tables.allocations import AllocationTable
from node.app_data.pool import btrfs, subvolumes
from node.app_data.pool.file_system import PoolLocation
from node.app_data.pool.prerequisites import missing_prerequisite
from node.app_data.replication.permits import exact_check, tokens
from node.app_data.replication.permits.exact_check import ExactCheck
from node.app_data.replication.permits.grants import Grants
from node.app_data.replication.permits.permit import Permit
from node.app_data.replication.rounds import LeasedData
from node.ingress.gate import processes
from tests.process.node.ingress.test_gate import assert_echoes, echo, only_gate
from tests.process.node.proxy.test_output_hold import has_nothing
from tests.process.node.proxy.test_tcp_passthrough import reach
from tests.recorded.pool_images import POOL_BYTES
from tests.support.node.gates import HOLD, running_daemon, table_for
from tests.support.node.proxy.proxy_world import proxy_world, until

needs_pool = pytest.mark.skipif(
    bool(missing_prerequisite()) or not Path("/dev/loop-control").exists(), reason="needs root, btrfs and loop devices"
)
PAGE_BYTES = mmap.PAGESIZE
GROUP = SimpleNamespace(id=HOLD.group, epoch=HOLD.epoch, owner="a")
STATE = SimpleNamespace(failover={HOLD.project: GROUP}, allocation_table=AllocationTable())


class Owner:
    """Has a long lease for its live data as of the last `acknowledge`. Its own check is not under test."""

    def __init__(self, root):
        self.root = root
        self.live = root / "live"
        subvolumes.create(self.live, None)
        self.file = self.live / "file"
        self.file.write_bytes(bytes(PAGE_BYTES))
        self.grants = Grants(lambda: STATE, self, lambda _permit: False)
        self._snapshots = 0

    def acknowledge(self):
        self._snapshots += 1
        snapshot = self.root / f"snapshot-{self._snapshots}"
        subvolumes.create(snapshot, self.live, is_read_only=True)
        self._leased = LeasedData(
            live=self.live,
            live_id=subvolumes.describe(self.live).id,
            transaction=subvolumes.describe(snapshot).created_in,
            until=trio.current_time() + 600,
        )
        assert self.grants.confirms(HOLD)

    def leased(self, _hold):
        return self._leased

    def renew_lease(self, _hold):
        raise AssertionError("the lease is long")


@pytest.fixture
async def owner(tmp_path):
    location = PoolLocation(tmp_path / "pool", "", POOL_BYTES)
    pool = await location.open()
    running = Owner(pool.root)
    yield running
    running.grants.revoke_all()
    with trio.CancelScope(shield=True):
        await location.unmount()
    (tmp_path / "pool/pool.img").unlink(missing_ok=True)


@pytest.fixture
async def gate(tmp_path, owner):
    """A `client` of an echo server, behind the gate of a `daemon` that confirms at once."""
    async with proxy_world(time_max_s=120) as world:
        app = await world.upstream(echo)
        table = table_for(app.port)
        async with running_daemon(tmp_path / "gate", table, delay_s=0) as daemon:
            daemon.processes.issue_permit = owner.grants.issue
            yield SimpleNamespace(daemon=daemon, table=table, client=await reach(world, daemon.port))


async def read_until_the_gate_confirms(gate):
    """On a busy machine, some checks are late."""
    while True:
        asked = len(gate.daemon.holds)
        await assert_echoes(gate.client)
        if len(gate.daemon.holds) == asked:
            return


async def assert_waits_for_the_daemon(gate):
    daemon = gate.daemon
    asked = len(daemon.holds)
    daemon.delay_s = None
    await gate.client.send(b"abc")
    await daemon.asked(asked + 1)
    assert has_nothing(gate.client)

    daemon.answer(True)
    assert await gate.client.exactly(3) == b"abc"
    daemon.delay_s = 0


@needs_pool
async def test_gate_releases_no_kind_of_write_by_itself(owner, gate):
    direct = os.open(owner.file, os.O_RDWR | os.O_DIRECT)
    with (
        os.fdopen(direct, "r+b", buffering=0) as direct_file,
        owner.file.open("r+b", buffering=0) as file,
        mmap.mmap(file.fileno(), PAGE_BYTES) as mapping,
        mmap.mmap(-1, PAGE_BYTES) as aligned,
    ):

        def restore():
            subvolumes.create(owner.root / "replacement", owner.root / "snapshot-1")
            btrfs.exchange(owner.root / "replacement", owner.live)

        changes = (
            lambda: os.pwrite(file.fileno(), b"unsynced", 0),
            lambda: mapping.write(b"mapped"),
            lambda: mapping.write(b"mapped again"),
            lambda: os.pwrite(direct_file.fileno(), aligned, PAGE_BYTES),
            lambda: owner.file.chmod(0o600),
            lambda: subvolumes.create(owner.live / "nested", None),
            restore,
        )
        for change in changes:
            owner.acknowledge()
            await read_until_the_gate_confirms(gate)
            change()
            await assert_waits_for_the_daemon(gate)


@needs_pool
async def test_gate_that_was_not_running_at_the_revocation_obeys_it(tmp_path, owner, gate):
    owner.acknowledge()
    await read_until_the_gate_confirms(gate)

    process = only_gate(tmp_path / "gate")
    process.suspend()
    owner.grants.revoke_all()
    process.resume()
    await assert_waits_for_the_daemon(gate)


@needs_pool
async def test_pool_can_be_unmounted_while_the_gate_has_a_permit(owner, gate):
    owner.acknowledge()
    await read_until_the_gate_confirms(gate)
    await btrfs.run("umount", owner.root)
    await assert_waits_for_the_daemon(gate)


@needs_pool
async def test_gate_of_another_build_gets_no_permit(owner, gate, monkeypatch):
    await assert_echoes(gate.client)
    owner.acknowledge()
    await gate.daemon.stop()
    monkeypatch.setattr(processes, "current_build", lambda: "next")
    await gate.daemon.start(gate.table)
    gate.daemon.processes.issue_permit = owner.grants.issue

    for _ in range(3):
        await assert_waits_for_the_daemon(gate)


def test_token_ends_when_its_daemon_is_killed():
    program = """
import socket, sys
from node.app_data.replication.permits.tokens import TokenSource
source = TokenSource()
token = source.new_token()
socket.send_fds(socket.socket(fileno=int(sys.argv[1])), [b"x"], [token.fileno()])
sys.stdin.read()
"""
    ours, theirs = socket.socketpair()
    command = [sys.executable, "-c", program, str(theirs.fileno())]
    with ours, theirs, subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=[theirs.fileno()]) as daemon:
        _, (descriptor,), _, _ = socket.recv_fds(ours, 1, 1)
        with socket.socket(fileno=descriptor) as token:
            assert tokens.is_valid(token)
            daemon.send_signal(signal.SIGKILL)
            daemon.wait()
            assert not tokens.is_valid(token)


async def test_hung_check_blocks_nothing_and_its_result_is_never_used(monkeypatch):
    permit = Permit(hold=HOLD, live=b"/live", live_id=b"live", transaction=1, until=math.inf)
    disk_responds = threading.Event()
    calls = []

    def has_changed_since(*arguments):
        calls.append(arguments)
        is_first = len(calls) == 1
        disk_responds.wait()
        return not is_first

    monkeypatch.setattr(subvolumes, "has_changed_since", has_changed_since)
    check = ExactCheck()
    for _ in range(3):
        assert check.has_changed(permit) is None
        await trio.sleep(2 * exact_check.PAUSE_S)
    await until(lambda: calls)
    assert len(calls) == 1

    disk_responds.set()
    while (has_changed := check.has_changed(permit)) is None:  # noqa: ASYNC110 - it has no event
        await trio.sleep(exact_check.PAUSE_S)
    assert has_changed
