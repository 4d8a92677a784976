"""Compare the traffic and crash detection time of the gossip profiles, with and without stalling members.

A quarter of the members stall in one of two ways. *short*: the process pauses for 1.5 of every 2 seconds, less than any
profile needs to declare it dead. *deaf*: messages are blocked for 16 of every 17 seconds while timers keep running, so
stalled members suspect healthy ones. No tuning helps in between: a detector that finds a crash in four seconds must
treat five seconds of silence as one. In a group of 8, `orca` waits only 1.75 s, so *short* stalls occasionally trigger
it.
"""

from collections.abc import Callable, Sequence
from typing import Final

from gossip.swim import PROFILES, SwimConfig
from simulations.gossip_cluster.stall_experiment import Outcome, Setting, percentile, repeat

STALL_TYPES: Final = ("none", "short", "deaf")


def make_setting(swim: SwimConfig, members: int, trouble: str) -> Setting:
    """Build the experiment for one profile and stall type."""
    stall_s, work_s = {"none": (0.0, 1.0), "short": (1.5, 0.5), "deaf": (16.0, 1.0)}[trouble]
    return Setting(
        swim=swim,
        members=members,
        stalling=0 if trouble == "none" else members // 4,
        stall_s=stall_s,
        work_s=work_s,
        blocks_messages=trouble == "deaf",
        crashes=4,
        crash_every_s=15.0,
        rest_s=20.0,
    )


def print_table(say: Callable[[str], None], members: int, seeds: Sequence[int], names: Sequence[str] = ()) -> int:
    """Print one row per profile and stall type. Return 1 if `orca` misses its goals relative to `lan`."""
    say(f"{members} members; per member-hour: FP = live members declared dead, FP- = between healthy members")
    head = f"{'':<7}{'stalls':<7}{'first p50':>10}{'p99':>6}{'last p50':>10}{'p99':>6}{'missed':>8}"
    say(head + f"{'FP/h':>8}{'FP-/h':>8}{'packets/s':>11}{'bytes/s':>9}")
    found: dict[tuple[str, str], Outcome] = {}
    for trouble in STALL_TYPES:
        for name in names or PROFILES:
            outcome = found[name, trouble] = repeat(make_setting(PROFILES[name], members, trouble), seeds)
            say(format_row(name, trouble, outcome))
    broken = missed_goals(found) if ("lan", "none") in found and ("orca", "none") in found else []
    for promise in broken:
        say(f"orca missed a goal: {promise}")
    return 1 if broken else 0


def format_row(name: str, trouble: str, outcome: Outcome) -> str:
    """Format one table row."""
    healthy_per_h = outcome.healthy * 3600 / outcome.member_s
    line = f"{name:<7}{trouble:<7}{percentile(outcome.first_s, 0.5):>10.1f}{percentile(outcome.first_s, 0.99):>6.1f}"
    line += f"{percentile(outcome.last_s, 0.5):>10.1f}{percentile(outcome.last_s, 0.99):>6.1f}{outcome.missed:>8}"
    line += f"{outcome.false_positives_per_hour:>8.1f}{healthy_per_h:>8.1f}"
    return line + f"{outcome.packets_per_s:>11.1f}{outcome.bytes_per_s:>9.0f}"


def missed_goals(found: dict[tuple[str, str], Outcome]) -> list[str]:
    """List the missed goals: twice as fast as `lan`, at most 1.5 times its bytes, and no more false positives."""
    broken = []
    for trouble in STALL_TYPES:
        lan, orca = found["lan", trouble], found["orca", trouble]
        if percentile(orca.last_s, 0.5) * 2 > percentile(lan.last_s, 0.5):
            broken.append(f"at most half of lan's time to the last detection (stalls: {trouble})")
        if trouble != "deaf" and orca.false_positives > lan.false_positives:
            broken.append(f"no more false positives than lan (stalls: {trouble})")
        if orca.healthy > lan.healthy:
            broken.append(f"no more false positives between healthy members than lan (stalls: {trouble})")
    if found["orca", "none"].bytes_per_s > 1.5 * found["lan", "none"].bytes_per_s:
        broken.append("at most 1.5 times lan's bytes")
    return broken
