"""Inject faults into a gossip cluster of 2 to 12 members, heal it, then check convergence, traffic and detection.

Members run SWIM, Serf, facts and the codec, with encryption in some runs. During the faults they write facts, change
tags and send events. The seed determines the faults and the profile.
"""

from collections.abc import Callable
from typing import Final

import msgspec

from gossip.facts import FactRemoved, FactWritten
from gossip.machine import ORCA_TAG, config_of
from gossip.serf import EventRequested
from gossip.swim import PROFILES
from simulations.checkers.failure_detection import Completeness, detection_bound_s
from simulations.checkers.false_death_reports import Accuracy
from simulations.checkers.gossip_base import GroupCheckerSet
from simulations.checkers.gossip_convergence import Convergence
from simulations.checkers.gossip_memory_bounds import Memory
from simulations.checkers.gossip_traffic import Traffic
from simulations.checkers.user_events import Events
from simulations.fault_selection import FaultMix, draw_faults
from simulations.gossip_cluster.fault_settings import FALSE_POSITIVE_FAULTS, FAULTS
from simulations.gossip_cluster.group import Group
from simulations.gossip_cluster.nemesis import Nemesis
from simulations.scenarios.report import Report
from simulations.world import World

NAME: Final = "gossip"
FORMED_WITHIN_S: Final = 20.0
QUIET_AFTER_S: Final = 15.0
QUIET_S: Final = 10.0
KEYS: Final = ("load", "log", "health/web.1", "health/web.2")


class GossipPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters of a run. Fields left as None are drawn from the seed."""

    name: str = NAME
    members: int | None = None
    profile: str | None = None
    is_sealed: bool | None = None
    chaos_s: float = 30.0
    mood: FaultMix | None = None


class GossipChaos:
    """One run of the gossip scenario."""

    def __init__(self, seed: int, plan: GossipPlan, trace: Callable[[str], None] | None = None) -> None:
        self.world = World(seed, trace)
        self.plan = plan
        self.faults = plan.mood or draw_faults(self.world.random_stream("mood"), FAULTS)
        self._rng = self.world.random_stream("scenario")
        chance = self._rng
        self.profile = plan.profile or chance.pick(("orca", "orca", "orca", "lan", "local"))
        self._count = plan.members or chance.pick((2, 3, 3, 4, 4, 5, 5, 6, 8, 12))
        is_sealed = chance.happens(0.2) if plan.is_sealed is None else plan.is_sealed
        key = chance.randbytes(32)
        self.group = Group(self.world, config_of(PROFILES[self.profile]), key=key if is_sealed else b"")
        self._nemesis = Nemesis(self.group, self.faults)
        is_strict = not any(self.faults.has(knob) for knob in FALSE_POSITIVE_FAULTS)
        self.accuracy = Accuracy(self.group, is_strict=is_strict)
        self.completeness = Completeness(self.group)
        self.convergence = Convergence(self.group)
        self.traffic = Traffic(self.group)
        self.events = Events(self.group)
        checkers = (self.accuracy, self.completeness, self.convergence, self.traffic, self.events, Memory(self.group))
        self.checkers = GroupCheckerSet(self.group, checkers)
        self.said = 0
        self.healed_s = 0.0
        self._is_talking = True

    def run(self) -> Report:
        """Run the scenario, stopping at the first violation."""
        try:
            self._run_phases()
        except AssertionError as error:
            self.checkers.report("invariants", str(error))
        return self._report()

    def _run_phases(self) -> None:
        self.group.form(self._count)
        if not self.convergence.require("the start", FORMED_WITHIN_S):
            return
        self._nemesis.start()
        self._publish_random()
        self._run(max(self.plan.chaos_s, self.faults["long_partition"] + 5))
        if self.checkers.violations:
            return
        self.world.note("heal")
        self._is_talking = False
        self._nemesis.stop()
        began = self.world.now
        if not self.convergence.require("the last repair"):
            return
        self.healed_s = self.world.now - began
        self._run(QUIET_AFTER_S)
        self.traffic.require_idle(QUIET_S)
        self.events.require()
        if not self.checkers.violations:
            self._crash_one()

    def _run(self, for_s: float) -> None:
        self.group.run(for_s, lambda: bool(self.checkers.violations))

    def _crash_one(self) -> None:
        """Crash one member of a healthy cluster and check that it is detected."""
        members = len(self.group.staying())
        victim = self._rng.pick(self.group.staying())
        victim.crash()
        self.completeness.watch(victim)
        self._run(detection_bound_s(self.group.config.swim, members))
        self.completeness.require()

    def _publish_random(self) -> None:
        """Make a random member change a fact or a tag, or send an event."""
        if not self._is_talking:
            return
        staying = [member for member in self.group.staying() if not member.is_paused]
        if staying:
            self.said += 1
            member, number = self._rng.pick(staying), self.said
            key = self._rng.pick(KEYS)
            match self._rng.between(0, 9):
                case 0:
                    member.retag({ORCA_TAG: "sim", "turn": str(number)})
                case 1:
                    member.submit(EventRequested(name=f"event{number % 4}", payload=b"%d" % number))
                case 2:
                    member.submit(FactRemoved(key=key))
                case 3:
                    member.submit(FactWritten(key=key, value=self._rng.randbytes(self._rng.between(1000, 5000))))
                case _:
                    member.submit(FactWritten(key=key, value=b"%d" % number))
        self.world.after(self._rng.pause_s(1.0), self._publish_random)

    def _report(self) -> Report:
        members = list(self.group.members.values())
        found_s = [found for by_member in self.completeness.found_s.values() for found in by_member.values()]
        return Report(
            scenario=NAME,
            seed=self.world.seed,
            digest=self.world.digest(),
            mood=self.faults,
            violations=list(self.checkers.violations),
            effects=self._effects(),
            actions=self.world.actions,
            steps=sum(member.counts.steps for member in members),
            virtual_s=self.world.now,
            done=self.said,
            figures={
                "node-hours": self.accuracy.member_hours,
                "false positives": self.accuracy.false_positives,
                "false positives between healthy members": self.accuracy.healthy,
                "seconds to converge": self.healed_s,
                "seconds to the last detection": max(found_s, default=0.0),
            },
        )

    def _effects(self) -> dict[str, int]:
        """Count the actual effects of each fault in `members.fault_settings`."""
        network, done, mood = self.group.network.counts, self._nemesis.done, self.faults
        counts = [member.counts for member in self.group.members.values()]
        is_cut = mood.has("partition") or mood.has("long_partition")
        return {
            "loss": network.lost,
            "duplication": network.duplicated,
            "reordering": network.overtaken if mood.has("reordering") else 0,
            "slow_network": network.slow if mood.has("slow_network") else 0,
            "partition": network.cut if mood.has("partition") else 0,
            "one_way": network.cut_one_way if mood.has("one_way") else 0,
            "clog": network.clogged,
            "pause": sum(one.pauses for one in counts) - done["stall"],
            **done,
            "long_partition": network.cut if is_cut and mood.has("long_partition") else 0,
        }


def run(seed: int, trace: Callable[[str], None] | None = None, plan: GossipPlan | None = None) -> Report:
    """Run one seed of this scenario."""
    return GossipChaos(seed, plan or GossipPlan(), trace).run()
