"""What alerts rest on (`node.alerts.standing`), kept beside the ring of events, which forgets.

The rows are one batch behind the ring: they change with the next write, so they cost no commit of their own, and a
write that fails leaves nothing to take back. A start makes up for that from the newest events of the ring.
"""

import contextlib
from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from node.alerts.standing import BYTES_MAX, Standing
from node.store.environment import Environment
from node.store.views import Database, WriteView
from orca.errors import UNREADABLE
from orca.model.event import NodeEvent

_PREFIX: Final = b"standing/"


class StandingEvents:
    """Of one node. `newest`: the end of its ring, a batch or more."""

    def __init__(self, environment: Environment, newest: Iterable[NodeEvent]) -> None:
        rows = environment.read(lambda view: dict(view.scan(Database.LOCAL, _PREFIX, _PREFIX + b"\xff")))
        known = {_key(one): one for one in newest}
        for key, record in rows.items():
            with contextlib.suppress(*UNREADABLE):  # history may lose a line
                known[key] = msgspec.msgpack.decode(record, type=NodeEvent)
        self._standing = Standing(min(BYTES_MAX, environment.map_bytes_max // 32))
        self._standing.take(known[key] for key in sorted(known))
        self._on_disk = set(rows)
        self._wanted: dict[bytes, NodeEvent] = {}
        self._look()

    @property
    def events(self) -> tuple[NodeEvent, ...]:
        """Oldest first."""
        return tuple(self._wanted.values())

    def catching_up(self) -> Callable[[WriteView], None]:
        """The change that brings the rows up to date."""
        on_disk, wanted = self._on_disk, self._wanted

        def change(view: WriteView) -> None:
            for key in on_disk - wanted.keys():
                view.delete(Database.LOCAL, key)
            for key in wanted.keys() - on_disk:
                view.put(Database.LOCAL, key, msgspec.msgpack.encode(wanted[key]))

        return change

    def written(self, batch: Iterable[NodeEvent]) -> None:
        """That change was made, and `batch` was put into the ring with it."""
        self._on_disk = set(self._wanted)
        if self._standing.take(batch):
            self._look()

    def _look(self) -> None:
        self._wanted = {_key(one): one for one in self._standing.events}


def _key(event: NodeEvent) -> bytes:
    return _PREFIX + event.sequence.to_bytes(8, "big")
