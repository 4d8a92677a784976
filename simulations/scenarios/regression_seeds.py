"""Seeds that once exposed a bug. When you fix a bug, add its seed here first."""

from typing import Final

import msgspec

from simulations.fault_selection import FaultMix, draw_faults, only_faults
from simulations.nodes.fault_settings import FAULTS
from simulations.scenarios.raft_fault_plans import Plan
from simulations.scenarios.services import ServicesPlan
from simulations.world import World


class Pin(msgspec.Struct, frozen=True, kw_only=True):
    """A regression case: the seed, the plan it failed with, and a description of the bug."""

    seed: int
    plan: Plan
    what: str


PINNED: Final[tuple[Pin, ...]] = (
    Pin(
        seed=320,
        plan=Plan(),
        what="a learner added to an idle group received nothing until the next write",
    ),
    Pin(
        seed=432,
        plan=Plan(),
        what="the same, without a full disk",
    ),
    Pin(
        seed=303,
        plan=Plan(),
        what="an up-to-date learner in an idle group was never considered caught up",
    ),
    Pin(
        seed=2,
        plan=Plan(voters=3, learners=2, mood=only_faults(kill=2.0), chaos_s=20),
        what="both learner bugs, with permanently killed voters as the only fault",
    ),
)


_LATER: Final = ("quota", "singleton", "crowd", "surge")
"""Faults added after these seeds were pinned. Enabling one would change the run."""


def original_plan(seed: int) -> ServicesPlan:
    """Return the plan that `seed` drew when it failed."""
    drawn = draw_faults(World(seed).random_stream("mood"), FAULTS).amounts
    return ServicesPlan(mood=FaultMix(amounts={knob: 0.0 if knob in _LATER else drawn[knob] for knob in drawn}))


class ServicesPin(msgspec.Struct, frozen=True, kw_only=True):
    """A regression case for complete nodes."""

    seed: int
    plan: ServicesPlan
    what: str


PINNED_SERVICES: Final[tuple[ServicesPin, ...]] = (
    ServicesPin(
        seed=11,
        plan=original_plan(11),
        what="a campaigning voter accepted an unreachable leader from the state feed",
    ),
    ServicesPin(
        seed=22,
        plan=original_plan(22),
        what="a serving replica was stopped for its duplicate in one slot while another slot's replica was lost",
    ),
    ServicesPin(
        seed=154,
        plan=original_plan(154),
        what="a lagging node acknowledged the drain of a replica it did not know yet, then routed requests to it",
    ),
)
