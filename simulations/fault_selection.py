"""Choose the faults of a run and their rates (swarm testing), and track whether each had an effect.

Groce, Zhang, Eide, Chen, Regehr: *Swarm Testing* (ISSTA 2012). With all faults enabled they mask each other: a cluster
that never has a leader never installs a snapshot. Each seed therefore disables most faults.
"""

from collections.abc import Mapping
from typing import Final

import msgspec

from simulations.world import RandomStream


class FaultSpec(msgspec.Struct, frozen=True, kw_only=True):
    """One fault: the range of its amount when enabled, and the probability that it is enabled."""

    least: float
    most: float
    exists: float = 0.4


FAULTS: Final[dict[str, FaultSpec]] = {
    # Probability per message.
    "loss": FaultSpec(least=0.005, most=0.2),
    "duplication": FaultSpec(least=0.01, most=0.3),
    "reordering": FaultSpec(least=0.01, most=0.3),
    # Mean seconds per message, and per sync.
    "slow_network": FaultSpec(least=0.01, most=0.08, exists=0.25),
    "slow_disk": FaultSpec(least=0.01, most=0.1, exists=0.25),
    # Mean seconds between occurrences.
    "partition": FaultSpec(least=2, most=8),
    "one_way": FaultSpec(least=1, most=6),
    "clog": FaultSpec(least=0.5, most=4, exists=0.3),
    "crash": FaultSpec(least=1.5, most=8, exists=0.5),
    "crash_all": FaultSpec(least=6, most=15, exists=0.2),
    "pause": FaultSpec(least=1.5, most=6),
    "disk_full": FaultSpec(least=2, most=8, exists=0.25),
    "transfer": FaultSpec(least=1, most=5, exists=0.3),
    "change": FaultSpec(least=0.5, most=3, exists=0.4),
    "kill": FaultSpec(least=3, most=9, exists=0.3),
    # Probability per effect.
    "crash_between": FaultSpec(least=0.0003, most=0.005, exists=0.5),
    # Maximum relative clock drift.
    "drift": FaultSpec(least=0.01, most=0.2, exists=0.4),
    # Number of log entries that triggers compaction.
    "compaction": FaultSpec(least=4, most=40, exists=0.6),
    # Mean seconds between restores of a disk from an earlier snapshot.
    "restore": FaultSpec(least=1, most=6, exists=0.4),
}


class FaultMix(msgspec.Struct, frozen=True, kw_only=True):
    """The amount of each fault in one run; 0 if it is disabled."""

    amounts: dict[str, float]

    def __getitem__(self, knob: str) -> float:
        """Return the amount of a fault. Raises KeyError for an unknown name."""
        return self.amounts[knob]

    def has(self, knob: str) -> bool:
        """Return whether the fault is enabled."""
        return self.amounts[knob] > 0

    def __str__(self) -> str:
        return " ".join(f"{knob}={amount:.3g}" for knob, amount in self.amounts.items() if amount) or "calm"


def draw_faults(chance: RandomStream, knobs: Mapping[str, FaultSpec] = FAULTS) -> FaultMix:
    """Pick the faults of one run. Amounts are log-uniform, so low rates are as likely as high ones."""
    amounts = {}
    for name, knob in knobs.items():
        exists, place = chance.random() < knob.exists, chance.random()
        amounts[name] = knob.least * (knob.most / knob.least) ** place if exists else 0.0
    return FaultMix(amounts=amounts)


def only_faults(knobs: Mapping[str, FaultSpec] = FAULTS, /, **amounts: float) -> FaultMix:
    """Return a mix with only the named faults enabled."""
    unknown = sorted(set(amounts) - set(knobs))
    assert not unknown, f"unknown fault {', '.join(unknown)}: choose from {', '.join(knobs)}"
    return FaultMix(amounts={name: float(amounts.get(name, 0)) for name in knobs})


class FaultCoverage:
    """Counts of how often each fault was enabled and had an effect, over one or more runs."""

    def __init__(self) -> None:
        self.drawn: dict[str, int] = {}
        self.effects: dict[str, int] = {}

    def add(self, mood: FaultMix, effects: dict[str, int]) -> None:
        """Add one run. An effect from a disabled fault is a bug in the simulator."""
        for knob in mood.amounts:
            self.drawn[knob] = self.drawn.get(knob, 0) + mood.has(knob)
            self.effects[knob] = self.effects.get(knob, 0) + effects[knob]
            assert mood.has(knob) or not effects[knob], f"{knob} is disabled but had {effects[knob]} effects"

    def ineffective(self) -> list[str]:
        """Return the faults that were enabled but never had an effect."""
        return [knob for knob in self.drawn if self.drawn[knob] and not self.effects[knob]]
