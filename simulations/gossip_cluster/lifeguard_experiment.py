"""Reproduce the Lifeguard paper's experiment: how many false positives each component prevents.

Dadgar, Phillips, Currey: *Lifeguard: Local Health Awareness for More Accurate Failure Detection* (arXiv 1707.00788). A
quarter of the members repeatedly stop handling messages while their timers keep running. The baseline is SWIM, with a
fixed suspicion timeout of 5 log10 n probe intervals. As in the paper, components are enabled one at a time: a suspicion
timeout that starts 6 times longer and shrinks over three confirmations, and a local health score of up to 8.

The paper ran 128 agents in containers; this runs any number of state machines on one clock. Orca's machine keeps
probing while its messages are blocked, whereas an agent's threads block on their first send, so stalled members raise
more suspicions here. Only the ratios are comparable.
"""

import math
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from gossip.swim import LAN, SwimConfig
from simulations.gossip_cluster.stall_experiment import Outcome, Setting, percentile, repeat

SWIM: Final = msgspec.structs.replace(
    LAN,
    suspicion_multiplier=5.0,
    suspicion_max_multiplier=1.0,
    confirmations_max=0,
    awareness_max=1,
    has_buddy_system=False,
    has_corrections=False,
)
LHA_PROBE: Final = msgspec.structs.replace(SWIM, awareness_max=8)
LHA_SUSPICION: Final = msgspec.structs.replace(SWIM, suspicion_max_multiplier=6.0, confirmations_max=3)
BUDDY: Final = msgspec.structs.replace(SWIM, has_buddy_system=True)
LIFEGUARD: Final = msgspec.structs.replace(LHA_SUSPICION, awareness_max=8, has_buddy_system=True)

CONFIGURATIONS: Final[dict[str, SwimConfig]] = {
    "SWIM": SWIM,
    "+ LHA-Probe": LHA_PROBE,
    "+ LHA-Suspicion": LHA_SUSPICION,
    "+ Buddy System": BUDDY,
    "Lifeguard (all)": LIFEGUARD,
}
STALLS: Final = ((2.0, 0.25), (8.0, 0.064), (8.0, 1.0), (16.0, 0.256))
"""Pairs of (seconds stalled, seconds working), from shorter than a suspicion timeout to longer."""
PUBLISHED: Final[dict[str, tuple[float, float]]] = {
    "SWIM": (100.0, 100.0),
    "+ LHA-Probe": (67.72, 32.88),
    "+ LHA-Suspicion": (3.00, 6.71),
    "+ Buddy System": (94.08, 44.57),
    "Lifeguard (all)": (1.53, 1.89),
}
"""Table IV of the paper: all false positives (FP) and those between healthy members (FP-), in percent of SWIM's.

The paper sums over 1 to 32 stalling members of 128, with stalls from 1/8 s up, mostly shorter than a suspicion timeout.
Half of the stalls here outlast any timeout and look like crashes, so FP drops less.
"""


def measure(swim: SwimConfig, members: int, seeds: Sequence[int]) -> Outcome:
    """Run every stall pattern with one configuration, crashing a healthy member every 20 seconds."""
    total = Outcome()
    for stall_s, work_s in STALLS:
        setting = Setting(
            swim=swim,
            members=members,
            stalling=members // 4,
            stall_s=stall_s,
            work_s=work_s,
            crash_every_s=20.0,
            has_facts=False,
            blocks_messages=True,
            notices_stalls=False,
        )
        total.add(repeat(setting, seeds))
    return total


def percent(number: int, of: int) -> float:
    """Return `number` as a percentage of `of`, or NaN if `of` is 0."""
    return 100 * number / of if of else math.nan


def print_table(say: Callable[[str], None], members: int, seeds: Sequence[int]) -> int:
    """Print one row per configuration. Return 1 if Lifeguard does not reduce false positives enough."""
    say(f"{members} members, {members // 4} stalling; FP-: false positives between healthy members; times in seconds")
    head = f"{'':<17}{'FP':>6}{'% SWIM':>8}{'paper':>7}{'FP-':>7}{'% SWIM':>8}{'paper':>7}"
    say(head + f"{'first p50':>11}{'p99':>6}{'last p50':>10}{'p99':>6}{'packets/s':>11}{'bytes/s':>9}")
    first: Outcome | None = None
    outcome = Outcome()
    for name, swim in CONFIGURATIONS.items():
        outcome = measure(swim, members, seeds)
        first = first or outcome
        paper, paper_healthy = PUBLISHED[name]
        line = f"{name:<17}{outcome.false_positives:>6}"
        line += f"{percent(outcome.false_positives, first.false_positives):>8.1f}{paper:>7.1f}"
        line += f"{outcome.healthy:>7}{percent(outcome.healthy, first.healthy):>8.1f}{paper_healthy:>7.1f}"
        line += f"{percentile(outcome.first_s, 0.5):>11.1f}{percentile(outcome.first_s, 0.99):>6.1f}"
        line += f"{percentile(outcome.last_s, 0.5):>10.1f}{percentile(outcome.last_s, 0.99):>6.1f}"
        say(line + f"{outcome.packets_per_s:>11.1f}{outcome.bytes_per_s:>9.0f}")
    assert first is not None, "CONFIGURATIONS is not empty"
    return 0 if outcome.false_positives < first.false_positives and outcome.healthy * 10 <= first.healthy else 1
