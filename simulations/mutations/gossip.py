"""Gossip mutations: components of the real machine with one rule broken.

The machine looks up its components by name, so a mutation replaces the name in the module that constructs it.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from types import ModuleType
from typing import Any, Final

import msgspec

from gossip import machine as whole
from gossip.facts import Facts
from gossip.facts.frames import FactMessage, Summary
from gossip.serf import join_leave_handling as serf_membership
from gossip.serf.reconnect import Dial, Reconnector
from gossip.swim import machine as swim_machine
from gossip.swim import machine_context as swim_core
from gossip.swim.members import Member, MemberTable
from gossip.swim.probing import Probing
from gossip.swim.state_transitions import StateTransitions
from gossip.swim_and_serf_messages import Alive, Suspect
from gossip.transmit_queue import TransmitQueue
from orca.model.units import Instant
from simulations.fault_selection import FaultMix, only_faults
from simulations.gossip_cluster.fault_settings import FAULTS
from simulations.scenarios.gossip import GossipPlan


class NeverRefutes(StateTransitions):
    """Ignores suspicions about itself."""

    def _refute(self, own: Member, accused: int, now: Instant) -> None:
        pass


class RefutesTooLow(StateTransitions):
    """Refutes with the suspected incarnation, which overrides nothing."""

    def _refute(self, own: Member, accused: int, now: Instant) -> None:
        self._core.broadcast(self._core.own_alive())


class NeverBuries(StateTransitions):
    """Suspects members but never declares them dead."""

    def on_suspicion_timeout(self, node: str, now: Instant) -> None:
        """Do nothing."""


class BuriesAtOnce(StateTransitions):
    """Declares a suspect dead without waiting for a refutation."""

    def on_suspect(self, claim: Suspect, now: Instant) -> None:
        """Expire the suspicion immediately."""
        super().on_suspect(claim, now)
        self.on_suspicion_timeout(claim.node, now)


class BelievesOldNews(StateTransitions):
    """Accepts alive messages regardless of their incarnation."""

    def on_alive(self, claim: Alive, now: Instant) -> None:
        """Treat the claim as newer."""
        member = self._core.members.get(claim.node)
        if member is not None and claim.node != self._core.node and claim.incarnation <= member.incarnation:
            member.incarnation = claim.incarnation - 1
        super().on_alive(claim, now)


class ProbesNobody(Probing):
    """Never sends probes."""

    def on_probe_timer(self, now: Instant) -> None:
        """Only reschedule the timer."""
        self._core.timers.set("probe", Instant(now + self._core.config.probe_interval_s))


class ProbesTheFirst(MemberTable):
    """Always probes the first member of its list."""

    def next_to_probe(self, is_due: Any) -> tuple[Member | None, bool]:
        """Return the first eligible member."""
        return next((member for member in self if is_due(member)), None), False


class ForgetsTheLost(Reconnector):
    """Never reconnects to failed members."""

    def due(self, now: Instant, living: int) -> Dial | None:
        """Return nothing to dial."""
        super().due(now, living)
        return None


class SpreadsForEver(TransmitQueue):
    """Retransmits every broadcast forever."""

    def take(self, overhead_bytes: int, room_bytes: int, limit: int) -> list[bytes]:
        """Ignore the retransmit limit."""
        return super().take(overhead_bytes, room_bytes, 1 << 30)


class NeverReconciles(Facts):
    """Never fetches facts that pushes missed."""

    def _on_summary(self, summary: Summary, now: Instant) -> list[FactMessage]:
        return []


_PLACES: Final[tuple[tuple[type, ModuleType], ...]] = (
    (NeverRefutes, swim_machine),
    (RefutesTooLow, swim_machine),
    (NeverBuries, swim_machine),
    (BuriesAtOnce, swim_machine),
    (BelievesOldNews, swim_machine),
    (ProbesNobody, swim_machine),
    (ProbesTheFirst, swim_core),
    (ForgetsTheLost, serf_membership),
    (SpreadsForEver, swim_core),
    (NeverReconciles, whole),
)


def _plan(name: str, members: int, mood: FaultMix) -> GossipPlan:
    return GossipPlan(name=name, members=members, profile="orca", is_sealed=False, chaos_s=40.0, mood=mood)


PLANS: Final = (
    GossipPlan(),
    _plan("stalls", 5, only_faults(FAULTS, stall=0.5, loss=0.05)),
    _plan("splits", 4, only_faults(FAULTS, long_partition=60.0, loss=0.1)),
    _plan("churn", 6, only_faults(FAULTS, crash=6.0, leave=15.0, join=20.0, loss=0.2)),
)
"""Plans tried for each mutation: random faults, and three that each stress one component."""


class Bug(msgspec.Struct, frozen=True):
    """A mutated component and the module attribute that it replaces."""

    part: type
    module: ModuleType
    name: str


BUGS: Final = tuple(Bug(part, module, part.__bases__[0].__name__) for part, module in _PLACES)


@contextmanager
def injected(bug: Bug) -> Iterator[None]:
    """Inject the bug into every machine created within the context."""
    sound = getattr(bug.module, bug.name)
    setattr(bug.module, bug.name, bug.part)
    try:
        yield
    finally:
        setattr(bug.module, bug.name, sound)
