"""The faults of gossip simulations and their ranges."""

from typing import Final

from simulations.fault_selection import FaultSpec

FAULTS: Final[dict[str, FaultSpec]] = {
    # Probability per packet. Loss only slows streams down.
    "loss": FaultSpec(least=0.005, most=0.25),
    "duplication": FaultSpec(least=0.01, most=0.3),
    "reordering": FaultSpec(least=0.01, most=0.3),
    # Mean seconds per packet.
    "slow_network": FaultSpec(least=0.01, most=0.08, exists=0.25),
    # Mean seconds between occurrences.
    "partition": FaultSpec(least=10, most=40, exists=0.35),
    "one_way": FaultSpec(least=8, most=40, exists=0.3),
    "clog": FaultSpec(least=2, most=15, exists=0.25),
    "crash": FaultSpec(least=8, most=40, exists=0.5),
    "leave": FaultSpec(least=15, most=60, exists=0.35),
    "join": FaultSpec(least=15, most=60, exists=0.35),
    "pause": FaultSpec(least=3, most=20, exists=0.4),
    "stall": FaultSpec(least=1, most=10, exists=0.4),
    # Mean seconds per message on a slow member, and the duration of the one long partition.
    "slow_member": FaultSpec(least=0.02, most=0.3, exists=0.3),
    "long_partition": FaultSpec(least=60, most=200, exists=0.15),
}
FALSE_POSITIVE_FAULTS: Final = (
    "partition",
    "one_way",
    "clog",
    "slow_network",
    "long_partition",
    "pause",
    "slow_member",
)
"""Faults that can legitimately cause false positives, because messages arrive late or not at all.

Without them, no healthy member may be declared dead. A persistently slow member suspects others and fails to read their
refutations in time; the experiment tables show how often.
"""
