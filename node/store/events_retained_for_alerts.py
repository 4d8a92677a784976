"""Events that alerts depend on (`node.alerts.event_retention`), kept after the event ring has dropped them.

The rows lag the ring by one batch: they are updated with the next write, so they need no commit of their own and no
rollback. At startup, the missing batch is recovered from the newest events in the ring.
"""

import contextlib
from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from node.core.alerts.event_retention_interface import RETAINED_BYTES_MAX, NewRetention
from node.store.lmdb_environment import Environment
from node.store.transaction import Database, WriteView
from orca.errors import UNREADABLE
from orca.model.events import NodeEvent

_PREFIX: Final = b"standing/"


class RetainedEvents:
    """The retained events of one node; `newest` must include at least the ring's last batch."""

    def __init__(self, environment: Environment, retention: NewRetention, newest: Iterable[NodeEvent]) -> None:
        rows = environment.read(lambda view: dict(view.scan(Database.LOCAL, _PREFIX, _PREFIX + b"\xff")))
        known = {_key(one): one for one in newest}
        for key, record in rows.items():
            with contextlib.suppress(*UNREADABLE):  # losing an event is acceptable
                known[key] = msgspec.msgpack.decode(record, type=NodeEvent)
        self._standing = retention(min(RETAINED_BYTES_MAX, environment.map_bytes_max // 32))
        self._standing.take(known[key] for key in sorted(known))
        self._on_disk = set(rows)
        self._wanted: dict[bytes, NodeEvent] = {}
        self._refresh()

    @property
    def events(self) -> tuple[NodeEvent, ...]:
        """The retained events, oldest first."""
        return tuple(self._wanted.values())

    def catching_up(self) -> Callable[[WriteView], None]:
        """Return the write that brings the stored rows up to date."""
        on_disk, wanted = self._on_disk, self._wanted

        def change(view: WriteView) -> None:
            for key in on_disk - wanted.keys():
                view.delete(Database.LOCAL, key)
            for key in wanted.keys() - on_disk:
                view.put(Database.LOCAL, key, msgspec.msgpack.encode(wanted[key]))

        return change

    def written(self, batch: Iterable[NodeEvent]) -> None:
        """Record that the `catching_up` write was committed together with `batch`."""
        self._on_disk = set(self._wanted)
        if self._standing.take(batch):
            self._refresh()

    def _refresh(self) -> None:
        self._wanted = {_key(one): one for one in self._standing.events}


def _key(event: NodeEvent) -> bytes:
    return _PREFIX + event.sequence.to_bytes(8, "big")
