"""Check that a member's tables and queues stay bounded by the cluster size."""

from collections.abc import Iterator
from typing import Final

from simulations.checkers.gossip_base import GroupChecker
from simulations.gossip_cluster.member import Member

DEEP_EVERY_S: Final = 7
"""Interval between invariant checks, which cost more than simulating one second."""
QUEUE_MAX: Final = 64


class Memory(GroupChecker):
    """Checks table and queue sizes every second, and the state machines' invariants every few seconds."""

    name = "memory"
    _seconds = 0

    def on_tick(self) -> None:
        """Check every running member."""
        self._seconds += 1
        for member in self.group.up():
            for what, size, most in self._sizes(member):
                if size > most:
                    self.fail(f"{member.node} holds {size} {what}; the limit is {most}")
            if self._seconds % DEEP_EVERY_S == 0:
                member.machine.check_invariants()

    def _sizes(self, member: Member) -> Iterator[tuple[str, int, int]]:
        nodes = len(self.group.members)
        swim, serf = member.machine.swim.counts, member.machine.serf
        yield "members", swim["members"], nodes
        yield "claims to spread", swim["claims_queued"], nodes
        yield "suspicions", swim["suspects"], nodes
        yield "members of Serf", len(serf.members()), nodes
        for name, depth in serf.queue_depths.items():
            yield f"{name} to spread", depth, nodes if name == "intents" else QUEUE_MAX
        yield "writers of facts", len(member.machine.facts.writers()), nodes
