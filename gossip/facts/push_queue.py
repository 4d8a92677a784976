"""The queue of writers whose recent updates still have to be pushed."""

import msgspec

from gossip.facts.frame_packing import FramePacker
from gossip.facts.frames import Digest, encode_message
from gossip.facts.store import FactStore


class _PendingPush(msgspec.Struct):
    """The mutable push state of one writer."""

    since: int
    serial: int
    sent: int = 0


class PushQueue:
    """Pending pushes by writer. A push carries the writer's newest facts, so newer updates replace older ones."""

    def __init__(self) -> None:
        self._rumours: dict[str, _PendingPush] = {}
        self._serial = 0

    def __len__(self) -> int:
        return len(self._rumours)

    def start(self, writer: str, since: int) -> None:
        """Queue the writer's updates after version `since`, extending any pending push."""
        self._serial += 1
        known = self._rumours.get(writer)
        since = since if known is None else min(since, known.since)
        self._rumours[writer] = _PendingPush(since=since, serial=self._serial)

    def rebase(self, writer: str) -> None:
        """Restart a pending push from version 0 after the writer was reset."""
        known = self._rumours.get(writer)
        if known is not None:
            known.since = 0

    def forget(self, writer: str) -> None:
        """Drop the pending push of a departed writer."""
        self._rumours.pop(writer, None)

    def packet(self, store: FactStore, outgoing: FramePacker, limit: int, *, receiver: str) -> list[bytes]:
        """Return one packet's messages for `receiver`: least sent first, then newest, up to `limit` times each.

        An update too large for a packet is announced with a digest, so peers request it. A receiver is never sent its
        own facts.
        """
        room = outgoing.packet_room_bytes
        messages: list[bytes] = []
        order = sorted(self._rumours.items(), key=lambda item: (item[1].sent, -item[1].serial))
        for writer, rumour in order:
            if writer == receiver:
                continue
            state = store.get(writer)
            message = outgoing.newest(state, rumour.since, room)
            if message is None and not messages:
                message = encode_message(Digest((state.reach,)))
            if message is None or len(message) > room:
                continue
            messages.append(message)
            room -= len(message)
            rumour.sent += 1
            if rumour.sent >= limit:
                del self._rumours[writer]
        return messages
