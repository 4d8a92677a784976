"""A node's event history, stored as a ring buffer in LMDB.

`append` adds to a bounded in-memory buffer, which `run` writes in batches. Sequence numbers are assigned in the writing
transaction, so they have no gaps or duplicates and readers only see durable events. While the store rejects writes, the
buffer drops its oldest events on overflow, and a later event reports how many were lost.
"""

import hashlib
from collections import Counter, deque
from collections.abc import Callable
from typing import Any, Final, NamedTuple

import msgspec
import structlog
import trio

from node.core.alerts.event_retention_interface import NewRetention
from node.core.monitoring.event_identity import truncated
from node.store.events_retained_for_alerts import RetainedEvents
from node.store.lmdb_environment import Environment
from node.store.transaction import Database, ReadView, WriteView
from orca.errors import UNREADABLE, InvalidRequestError, OrcaError
from orca.model.events import CLUSTER_KINDS, EventKind, NodeEvent, Severity
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.units import WallMs

KEEP_DEFAULT: Final = 50_000
BUFFER_MAX: Final = 10_000
BATCH_MAX: Final = 500
READ_MAX: Final = 1_000
SEQUENCE_MAX: Final = 2**64 - 1
RETRY_S: Final = 5.0
LAST_FLUSH_S: Final = 5.0
_RING: Final = (Database.EVENTS, Database.EVENT_INDEX)

_log = structlog.get_logger(__name__)
_decode: Final = msgspec.msgpack.Decoder(NodeEvent).decode


class _Rows(NamedTuple):
    """The key range of a read, optionally within a subject (`prefix`), and the end to start from."""

    prefix: bytes
    start: bytes
    stop: bytes
    is_newest: bool


class EventLog:
    """The events of one node. Use it only from the trio thread.

    Keeps the newest `keep` events, or fewer if they would exceed a quarter of the store.
    """

    def __init__(
        self, environment: Environment, node: NodeId, retention: NewRetention, *, keep: int = KEEP_DEFAULT
    ) -> None:
        assert keep >= 1, f"an event log keeps at least one event, not {keep}"
        self._environment = environment
        self._node = node
        self._keep = keep
        self._bytes_max = environment.map_bytes_max // 4
        self._buffer: deque[NodeEvent] = deque()
        self._unreported = 0
        self._dropped = 0
        self.counts = Counter[tuple[str, ...]]()
        """Events since the node started, by kind and severity."""
        self._appended = trio.Event()
        self._written = trio.Event()
        self._last_sequence = environment.read(_last_sequence)
        self._standing = RetainedEvents(environment, retention, self.read(None, READ_MAX))
        self._unwritten: tuple[NodeEvent, ...] = ()

    @property
    def retained(self) -> tuple[NodeEvent, ...]:
        """The retained events that alerts depend on, including those that have left the ring.

        While the store rejects writes, this includes buffered node events with their future sequence numbers. Otherwise
        a completely full disk could never raise an alert.
        """
        return (*self._standing.events, *self._unwritten)

    @property
    def last_sequence(self) -> int:
        """The sequence number of the newest stored event, or 0 if there is none."""
        return self._last_sequence

    @property
    def dropped(self) -> int:
        """The number of events that this process has dropped."""
        return self._dropped

    def append(
        self, kind: EventKind, message: str, *, at_ms: WallMs, severity: Severity = Severity.INFO, **fields: Any
    ) -> None:
        """Buffer an event; `fields` are the optional ones of `NodeEvent`. Never blocks or fails."""
        self.counts[kind.value, severity.value] += 1
        event = NodeEvent(
            sequence=0, at_ms=at_ms, node=self._node, kind=kind, message=truncated(message), severity=severity, **fields
        )
        if len(self._buffer) >= BUFFER_MAX:
            self._buffer.popleft()
            self._unreported += 1
            self._dropped += 1
        self._buffer.append(event)
        self._appended.set()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Write buffered events until cancelled, then flush for up to 5 s."""
        ending = trio.Event()

        async def limit_the_end(scope: trio.CancelScope) -> None:
            try:
                await trio.sleep_forever()
            finally:
                scope.deadline = trio.current_time() + LAST_FLUSH_S
                ending.set()
                self._appended.set()

        async with trio.open_nursery() as nursery:
            # Shielded: a cancelled write has an unknown outcome, so its batch could be duplicated or lost.
            with trio.CancelScope(shield=True) as scope:
                nursery.start_soon(limit_the_end, scope)
                task_status.started()
                while True:
                    await self._appended.wait()
                    is_flushed = await self._flush()
                    if ending.is_set():
                        return
                    if not is_flushed:
                        with trio.move_on_after(RETRY_S):
                            await ending.wait()

    def read(
        self,
        after: int | None,
        limit: int,
        service: ServiceId | None = None,
        allocation: AllocationId | None = None,
        *,
        before: int | None = None,
        is_of_cluster: bool = False,
    ) -> list[NodeEvent]:
        """Return up to `limit` events, oldest first: the first after sequence `after`, or the newest if it is None.

        Events from sequence `before` on are excluded. `service` and `allocation` filter by subject, and `is_of_cluster`
        selects gossip events. Raises `InvalidRequestError` for a negative sequence or a limit outside 1 to 1,000.
        """
        if not 1 <= limit <= READ_MAX:
            raise InvalidRequestError(f"invalid event limit {limit}: must be between 1 and {READ_MAX}")
        for number in (after, before):
            if number is not None and number < 0:
                raise InvalidRequestError(f"invalid event number {number}: must not be negative")
        subject = _CLUSTER if is_of_cluster else _subject(service, allocation)
        start = _key(0 if after is None else after + 1)
        stop = _key(SEQUENCE_MAX if before is None else before)
        rows = _Rows(subject or b"", start, stop, is_newest=after is None)
        return self._environment.read(lambda view: _read(view, rows, limit, service))

    async def wait_after(self, sequence: int) -> None:
        """Wait until there is an event after `sequence`."""
        while self._last_sequence <= sequence:
            await self._written.wait()
        await trio.lowlevel.checkpoint()

    async def _flush(self) -> bool:
        """Write the buffer in batches, oldest first; return False if the store rejects one."""
        while self._buffer:
            # Remove the batch before awaiting, because `append` may drop events from the left.
            batch = [self._buffer.popleft() for _ in range(min(BATCH_MAX, len(self._buffer)))]
            reported, self._unreported = self._unreported, 0
            if reported:
                batch.insert(0, self._loss(reported, batch[0].at_ms))
            change = _appending(batch, self._keep, self._bytes_max, self._standing.catching_up())
            try:
                numbered = await self._environment.write(change)
            except OrcaError as error:
                self._requeue(batch[1:] if reported else batch, reported)
                self._unwritten = self._waiting()
                _log.warning("events_not_written", reason=error.message, waiting=len(self._buffer))
                return False
            self._last_sequence = numbered[-1].sequence
            self._standing.written(numbered)
            self._unwritten = ()
            self._written.set()
            self._written = trio.Event()
        self._appended = trio.Event()
        return True

    def _waiting(self) -> tuple[NodeEvent, ...]:
        first = self._last_sequence + (2 if self._unreported else 1)
        own = [(number, one) for number, one in enumerate(self._buffer, first) if one.service is None]
        return tuple(msgspec.structs.replace(one, sequence=number) for number, one in own[-BATCH_MAX:])

    def _requeue(self, batch: list[NodeEvent], reported: int) -> None:
        """Put an unwritten batch back at the front of the buffer, as far as it fits."""
        room = BUFFER_MAX - len(self._buffer)
        lost = max(0, len(batch) - room)
        self._buffer.extendleft(reversed(batch[lost:]))
        self._unreported += reported + lost
        self._dropped += lost

    def _loss(self, count: int, at_ms: WallMs) -> NodeEvent:
        return NodeEvent(
            sequence=0,
            at_ms=at_ms,
            node=self._node,
            kind=EventKind.STORE_FULL,
            message=f"{count} events were lost while the store was not writable.",
            severity=Severity.WARNING,
        )


def _appending(
    batch: list[NodeEvent], keep: int, bytes_max: int, beside: Callable[[WriteView], None]
) -> Callable[[WriteView], list[NodeEvent]]:
    """Return a write that runs `beside`, numbers and stores `batch`, trims the ring and returns the events."""

    def change(view: WriteView) -> list[NodeEvent]:
        beside(view)
        written = []
        sequence = _last_sequence(view)
        for event in batch:
            sequence += 1
            numbered = msgspec.structs.replace(event, sequence=sequence)
            written.append(numbered)
            view.put(Database.EVENTS, _key(sequence), msgspec.msgpack.encode(numbered))
            for subject in _subjects(event):
                view.put(Database.EVENT_INDEX, subject + _key(sequence), b"")
        _trim(view, sequence - keep + 1)
        while (count := view.count(Database.EVENTS)) > 1 and view.used_bytes(*_RING) > bytes_max:
            _trim(view, sequence - count + 1 + max(1, count // 16))
        return written

    return change


def _trim(view: WriteView, first_kept: int) -> None:
    """Delete the events before sequence `first_kept` and their index entries."""
    if first_kept <= 1:
        return
    stop = _key(first_kept)
    for key, record in list(view.scan(Database.EVENTS, stop=stop)):
        event = _decoded(record)
        for subject in () if event is None else _subjects(event):
            view.delete(Database.EVENT_INDEX, subject + key)
    view.delete_range(Database.EVENTS, stop=stop)


def _read(view: ReadView, wanted: _Rows, limit: int, service: ServiceId | None) -> list[NodeEvent]:
    database = Database.EVENT_INDEX if wanted.prefix else Database.EVENTS
    start, stop = wanted.prefix + wanted.start, wanted.prefix + wanted.stop
    # Scan backwards for the newest events, then reverse them.
    found: list[NodeEvent] = []
    rows = view.scan_back(database, start, stop) if wanted.is_newest else view.scan(database, start, stop)
    for key, record in rows:
        event = _decoded(view.get(Database.EVENTS, key[-8:]) if wanted.prefix else record)
        if event is None:
            continue
        if service is not None and event.service != service:
            return []  # the allocation belongs to another service
        found.append(event)
        if len(found) == limit:
            break
    return found[::-1] if wanted.is_newest else found


def _decoded(record: bytes | None) -> NodeEvent | None:
    """Decode an event, or return None if it is unreadable; losing one is acceptable."""
    if record is None:
        return None
    try:
        return _decode(record)
    except UNREADABLE:
        return None


def _last_sequence(view: ReadView) -> int:
    key = view.last_key(Database.EVENTS)
    return 0 if key is None else int.from_bytes(key, "big")


def _key(sequence: int) -> bytes:
    return min(sequence, SEQUENCE_MAX).to_bytes(8, "big")


_CLUSTER = b"c" + bytes(16)


def _subject(service: ServiceId | None, allocation: AllocationId | None) -> bytes | None:
    """Return the index prefix for the allocation if given, otherwise for the service."""
    if allocation is not None:
        return _hashed(b"a", allocation)
    return None if service is None else _hashed(b"s", service)


def _subjects(event: NodeEvent) -> list[bytes]:
    found = [] if event.service is None else [_hashed(b"s", event.service)]
    if event.kind in CLUSTER_KINDS:
        found.append(_CLUSTER)
    return found if event.allocation is None else [*found, _hashed(b"a", event.allocation)]


def _hashed(kind: bytes, name: str) -> bytes:
    """Return a fixed-length 17-byte key, so that no name's key is a prefix of another's."""
    return kind + hashlib.blake2b(name.encode(), digest_size=16).digest()
