"""Output of the Serf layer: three broadcast queues, ordered effects and drop counters."""

from gossip.serf.effects import SerfEffect
from gossip.transmit_queue import TransmitQueue


class Outbox:
    """The output buffers shared by all components of the layer."""

    def __init__(self) -> None:
        self.intents = TransmitQueue()
        self.queries = TransmitQueue()
        self.events = TransmitQueue()
        self.drops: dict[str, int] = {}
        self._effects: list[SerfEffect] = []

    def emit(self, effect: SerfEffect) -> None:
        """Append `effect`. The number of effects per step is bounded by its input."""
        self._effects.append(effect)

    def drop(self, cause: str) -> None:
        """Count a dropped input. `cause` is a short, stable label."""
        self.drops[cause] = self.drops.get(cause, 0) + 1

    def drain(self) -> list[SerfEffect]:
        """Remove and return the buffered effects."""
        effects, self._effects = self._effects, []
        return effects

    def has_broadcasts(self) -> bool:
        """Return whether any broadcasts are queued."""
        return bool(len(self.intents) or len(self.queries) or len(self.events))

    def broadcasts(self, overhead_bytes: int, room_bytes: int, limit: int) -> list[bytes]:
        """Return payloads for one packet: intents, then queries, then events, as in Serf."""
        payloads: list[bytes] = []
        for queue in (self.intents, self.queries, self.events):
            if not len(queue):
                continue
            taken = queue.take(overhead_bytes, room_bytes, limit)
            room_bytes -= sum(overhead_bytes + len(payload) for payload in taken)
            payloads += taken
        return payloads

    def check_invariants(self) -> None:
        """Raise AssertionError if a queue is inconsistent."""
        for queue in (self.intents, self.queries, self.events):
            queue.check_invariants()
