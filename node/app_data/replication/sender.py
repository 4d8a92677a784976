"""Run the owner's `rounds`, and send their results to its standbys, as `shipping` decides.

A snapshot has one reader at a time. `btrfs send` drops what it has sent from the page cache, and on kernels with large
folios it zeroes those pages first. A second sender then sends the zeros as data, and neither program reports an error.
"""

import math
from collections.abc import Callable, Generator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

import msgspec
import trio
from msgspec.structs import replace

from consensus.state.records.failover import FailoverGroup
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool.member_store import MemberStore, UnreadableSnapshotError
from node.app_data.replication.lane import Lane
from node.app_data.replication.messages import Offer, read_inventory
from node.app_data.replication.record_changes import parent_for
from node.app_data.replication.rounds import LeasedData, Rounds
from node.app_data.replication.send_stream.reader import send_extended_stream
from node.app_data.replication.shipping import Shipping
from node.core.tasks.stoppable_task import StoppableTask
from node.core.tasks.wakeup import Wakeup
from node.mesh.chunk_stream import ChunkStream
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.stream_purpose import Purpose
from orca.errors import ConflictError, NodeUnreachableError, OrcaError
from orca.model.failover.reports import SnapshotId
from orca.model.ids import NodeId
from orca.timing.clock_rng_ids import Clock

RESPONSE_TIMEOUT_S: Final = 10.0
STALL_TIMEOUT_S: Final = 600.0
"""A standby may have gigabytes to sync. One that is dead or hung is noticed by the mesh, or by its own node."""
RETRY_S: Final = 1.0
TURN_S: Final = 1.0
"""How long a standby waits for a snapshot that is being read, before it gets a new one instead."""
GIVE_WAY_S: Final = 1.0
"""For this long from its start, a stream pauses while another standby gets a later snapshot.

Responses wait only for the later one, and both share the link. The limit keeps the second standby from falling behind.
"""
KEEP_STREAM_S: Final = 0.2
"""How long a stream that has carried a patch stays open for the next offer."""
COMPARISON_RETRY_S: Final = 60.0
WHOLE_AFTER_FAILURES: Final = 3
"""After so many increments that a standby could not apply, it gets the whole snapshot."""
NESTED: Final = "a volume contains a btrfs subvolume, which snapshots leave out; replace it with a plain directory"


class Sender:
    """Runs the rounds and the offers while this node may send. It notifies `progress` when `shipping` has changed."""

    def __init__(self, store: MemberStore, mesh: Mesh, clock: Clock, progress: Wakeup) -> None:
        self._store = store
        self._mesh = mesh
        self._clock = clock
        self._progress = progress
        self.shipping = Shipping(store.record, trio.current_time())
        self._rounds = Rounds(store, self.shipping, clock)
        self.failure = ""
        """Why no snapshot can be taken."""
        self._tasks: dict[NodeId, StoppableTask] = {}
        self._rejections: dict[NodeId, int] = {}
        """How many increments in a row each standby could not apply."""
        self._being_read: set[SnapshotId] = set()
        # Hundreds of rounds a second can afford to wake only the tasks that may have something to do.
        self._round_may_be_due = Wakeup()
        self._offer_may_be_due = Wakeup()
        self._increment_added = Wakeup()
        self._lanes_changed = Wakeup()

    async def run(self) -> None:
        """Run until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._rounds.run)
            nursery.start_soon(self._take_snapshots)
            nursery.start_soon(self._make_milestones)
            while True:
                heard = self._lanes_changed.count
                for node, lane in self.shipping.lanes.items():
                    if node not in self._tasks:
                        self._tasks[node] = StoppableTask(nursery, partial(self._serve_standby, node, lane))
                await self._lanes_changed.wait(heard)

    async def adopt(self, group: FailoverGroup) -> None:
        """Follow a version of the group that has been stored."""
        # A task must end before its lane goes. `run` may start another while this waits, so look again each time.
        while True:
            leaving = [task for node, task in self._tasks.items() if node not in group.standbys and task.is_running]
            if not leaving:
                break
            await leaving[0].stop()

        self._tasks = {node: task for node, task in self._tasks.items() if node in group.standbys}
        self.shipping.adopt(group)
        self._lanes_changed.notify()
        self._notify_all()

    def take_ticket(self, *, may_journal: bool = False, may_use_lease: bool = False) -> int:
        """Return a ticket of `shipping`, and have a round begin for it."""
        ticket = self.shipping.take_ticket(trio.current_time(), may_journal=may_journal, may_use_lease=may_use_lease)
        self._round_may_be_due.notify()
        return ticket

    def _notify_all(self) -> None:
        self._round_may_be_due.notify()
        self._offer_may_be_due.notify()
        self._progress.notify()

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        """Wait for something that follows from `shipping`."""
        self._notify_all()
        while not condition():
            await self._progress.wait(self._progress.count)

    async def take_snapshot(self, *, even_if_unchanged: bool = False) -> None:
        """Wait until the newest snapshot has all that was written so far. It may not have reached a standby."""
        shipping = self.shipping
        record = self._store.record
        can_be_pinned = record.history.entry_of(record.newest) is not None
        if record.newest is not None and (even_if_unchanged or not can_be_pinned):
            shipping.supersede(record.newest)
        ticket = shipping.take_ticket(trio.current_time())
        await self.wait_until(lambda: shipping.latest is not None and shipping.latest.tickets >= ticket)

    async def wait_for_standbys(self) -> None:
        """Wait until each standby has all that was written so far, or is failing."""
        shipping = self.shipping
        ticket = shipping.take_ticket(trio.current_time())
        await self.wait_until(
            lambda: all(lane.failures or shipping.has_reached(ticket, node) for node, lane in shipping.lanes.items())
        )

    def progress_at(self, now: float) -> float:
        """Return when data last moved towards the confirmation of a new ticket."""
        return -math.inf if self.has_nested_subvolumes else self.shipping.progress_at(now)

    @property
    def has_nested_subvolumes(self) -> bool:
        """Whether the live data has parts that no snapshot would have."""
        return self._rounds.has_nested_subvolumes

    def with_current(self, record: MemberRecord) -> MemberRecord:
        """Return `record` with the last time at which its newest snapshot was found to have everything."""
        return self._rounds.with_current(record)

    def leased(self) -> LeasedData | None:
        """Return the data that a standby's lease confirms for as long as it is unchanged, if there is any."""
        return self._rounds.leased(trio.current_time())

    async def _sleep_until(self, due_at: Callable[[float], float], changed: Wakeup) -> None:
        """Sleep until the time that `due_at` returns. `changed` is notified whenever that may have become earlier."""
        while True:
            now = trio.current_time()
            wait_s = due_at(now) - now
            if wait_s <= 0:
                return
            await changed.wait(changed.count, wait_s)

    # Rounds.

    async def _take_snapshots(self) -> None:
        while True:
            await self._sleep_until(self.shipping.next_round_at, self._round_may_be_due)
            before = self._outcome()
            try:
                await self._rounds.run_one()
                self.failure = ""
            except OrcaError as error:
                self.shipping.on_round_failed()
                self.failure = f"cannot take a snapshot: {error.message}"

            if self.shipping.next_milestone_at() < math.inf:
                self._increment_added.notify()
            if self._outcome() != before:
                self._offer_may_be_due.notify()
                if self.failure or not self.shipping.awaits_standby:
                    self._progress.notify()
            if self.failure or self.has_nested_subvolumes:
                await trio.sleep(RETRY_S)

    def _outcome(self) -> object:
        """Return what other tasks wait for. The time of a round is left out, so that an idle owner wakes none."""
        latest = self.shipping.latest
        return self.failure if latest is None else (self.failure, latest.tickets, latest.snapshot)

    async def _make_milestones(self) -> None:
        while True:
            await self._sleep_until(lambda _now: self.shipping.next_milestone_at(), self._increment_added)
            self.shipping.make_milestone()
            self._notify_all()
            with suppress(OrcaError):  # the next change of the record stores this one too
                await self._store.flush()

    # Offers.

    async def _serve_standby(self, node: NodeId, lane: Lane) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._compare_regularly, node, lane)
            while True:
                await self._wait_for_offer(node)
                try:
                    await self._make_offers(node, lane)
                except OrcaError as error:
                    self.shipping.on_failure(node, error.message, trio.current_time())
                    self._notify_all()

    async def _wait_for_offer(self, node: NodeId) -> None:
        await self._sleep_until(lambda _now: self.shipping.next_offer_at(node), self._offer_may_be_due)

    async def _make_offers(self, node: NodeId, lane: Lane) -> None:
        """Make the offer that is due, and after each patch also the next one if that comes soon. Raises OrcaError."""
        offer = self.shipping.begin_offer(node, self._store.record, trio.current_time())
        with trio.move_on_after(RESPONSE_TIMEOUT_S) as response:
            async with self._mesh.connect(node, Purpose.SNAPSHOT) as frames:
                stream = ChunkStream(frames, node, STALL_TIMEOUT_S)
                while True:
                    wants_data = await self._offer(frames, node, offer)
                    response.deadline = math.inf
                    if wants_data and await self._wait_for_turn(offer.snapshot):
                        await self._deliver(stream, lane, offer.snapshot)
                    self._round_may_be_due.notify()
                    self._progress.notify()

                    if not offer.snapshot.is_patch or not await self._is_offer_due_soon(node):
                        return
                    offer = self.shipping.begin_offer(node, self._store.record, trio.current_time())
                    response.deadline = trio.current_time() + RESPONSE_TIMEOUT_S
        raise NodeUnreachableError("it does not respond")

    async def _is_offer_due_soon(self, node: NodeId) -> bool:
        with trio.move_on_after(KEEP_STREAM_S):
            await self._wait_for_offer(node)
            return True
        return False

    async def _offer(self, frames: FrameStream, node: NodeId, offer: Offer) -> bool:
        """Offer a snapshot, and return whether the standby waits for its data."""
        await frames.send((msgspec.msgpack.encode(offer),))
        inventory = read_inventory(await frames.receive(), node)
        wants_data = self.shipping.on_inventory(node, inventory, trio.current_time())
        if inventory.wrong_patch_in != self._store.record.wrong_patch_in:
            await self._store.update(lambda record: record.with_wrong_patch(inventory.wrong_patch_in))
        return wants_data

    async def _wait_for_turn(self, snapshot: SnapshotId) -> bool:
        """Return true once nothing reads `snapshot`, or false once there is a later one to offer instead."""

        def is_free() -> bool:
            return snapshot not in self._being_read

        if not is_free():
            with trio.move_on_after(TURN_S):
                await self.wait_until(is_free)
        if not is_free():
            self.shipping.supersede(snapshot)
            await self.wait_until(lambda: is_free() or not self.shipping.is_offered(snapshot))
        return is_free()

    @contextmanager
    def _reading(self, snapshot: SnapshotId) -> Generator[None]:
        assert snapshot not in self._being_read, "a second reader may get zeros instead of the data"
        self._being_read.add(snapshot)
        try:
            yield
        finally:
            self._being_read.remove(snapshot)
            self._progress.notify()

    async def _deliver(self, stream: ChunkStream, lane: Lane, snapshot: SnapshotId) -> None:
        """Send a snapshot that nothing else reads, and wait until the standby has stored it."""
        node = stream.peer
        is_incremental = self._rejections.get(node, 0) < WHOLE_AFTER_FAILURES
        parent = parent_for(self._store.record, lane.holdings) if is_incremental else None
        try:
            with self._reading(snapshot):
                await self._send(stream, lane, snapshot, parent)
            lane.is_delivered = True
            inventory = read_inventory(await stream.receive(), node)
            wants_data = self.shipping.on_inventory(node, inventory, trio.current_time())
            if wants_data:
                raise ConflictError("it did not store the snapshot")
        except ConflictError:
            self._rejections[node] = self._rejections.get(node, 0) + 1 if is_incremental else 0
            raise
        self._rejections.pop(node, None)
        lane.on_stream_answered(parent)

    async def _send(self, stream: ChunkStream, lane: Lane, snapshot: SnapshotId, parent: SnapshotId | None) -> None:
        gives_way_until = trio.current_time() + GIVE_WAY_S

        def is_latest_being_read() -> bool:
            return snapshot == max(self._being_read)

        async def send(chunk: bytes) -> None:
            if trio.current_time() < gives_way_until and not is_latest_being_read():
                with trio.move_on_at(gives_way_until):
                    await self.wait_until(is_latest_being_read)
            await stream.send(chunk)
            lane.on_data_sent(len(chunk))
            lane.heard_at = trio.current_time()
            lane.progress_at = lane.heard_at

        store = self._store
        parent_path = None if parent is None else store.path_of(parent)
        await send_extended_stream(store.path_of(snapshot), parent_path, store.live, send)
        await stream.send(b"")

    # Comparisons.

    async def _compare_regularly(self, node: NodeId, lane: Lane) -> None:
        while True:
            every_s = self.shipping.group.settings.verify_every_s
            await trio.sleep(min(every_s / 2, COMPARISON_RETRY_S))
            is_due = lane.verified_at_ms is not None and abs(self._clock.wall() - lane.verified_at_ms) >= every_s * 1000
            if not is_due or lane.stored is None or lane.failures:
                continue

            lane.comparing = lane.stored.snapshot
            offer = self.shipping.offer_of(lane.stored, self._store.record)
            with suppress(OrcaError):  # it is tried again
                await self._compare(node, lane, replace(offer, is_comparison=True, data_at_ms=self._clock.wall()))
            lane.comparing = None
            self._notify_all()

    async def _compare(self, node: NodeId, lane: Lane, offer: Offer) -> None:
        """Send the digest of a snapshot to a standby, which compares it with its own."""
        async with self._mesh.connect(node, Purpose.SNAPSHOT) as frames:
            await frames.send((msgspec.msgpack.encode(offer),))
            await self.wait_until(lambda: offer.snapshot not in self._being_read)
            try:
                with self._reading(offer.snapshot):
                    digest = await self._store.digest(offer.snapshot)
            except UnreadableSnapshotError as error:
                damage = error.message
                await self._store.update(lambda record: replace(record, damage=damage))
                raise
            await self._store.update(lambda record: replace(record, damage=""))

            with suppress(OrcaError):  # a standby that could not read its own has responded already
                await frames.send((digest,))
            inventory = read_inventory(await frames.receive(), node)

        lane.verified_at_ms = inventory.verified_at_ms
        if not inventory.snapshots:
            lane.heard_at = -math.inf  # the next offer is due at once, and replaces its damaged data
