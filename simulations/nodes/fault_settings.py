"""The faults and operator actions of simulations with complete nodes, and their ranges."""

from typing import Final

from simulations.fault_selection import FaultSpec

_NEMESIS: Final[dict[str, FaultSpec]] = {
    # Probability per message. Loss only slows connections down.
    "loss": FaultSpec(least=0.005, most=0.1),
    "duplication": FaultSpec(least=0.01, most=0.2),
    # Mean seconds per message, and per sync.
    "slow_network": FaultSpec(least=0.01, most=0.05, exists=0.2),
    "slow_disk": FaultSpec(least=0.01, most=0.1, exists=0.2),
    # Mean seconds between occurrences.
    "partition": FaultSpec(least=10, most=30),
    "one_way": FaultSpec(least=10, most=30, exists=0.25),
    "crash": FaultSpec(least=4, most=20, exists=0.5),
    "power": FaultSpec(least=8, most=30, exists=0.4),
    "away": FaultSpec(least=15, most=40, exists=0.4),
    "pause": FaultSpec(least=5, most=20, exists=0.3),
    "disk_full": FaultSpec(least=8, most=30, exists=0.25),
    "clock_jump": FaultSpec(least=5, most=20, exists=0.3),
    "death": FaultSpec(least=1, most=8, exists=0.5),
    "engine": FaultSpec(least=8, most=30, exists=0.3),
    # Probability per effect.
    "crash_between": FaultSpec(least=0.0001, most=0.001, exists=0.3),
    # Maximum relative clock drift. Leases tolerate no more (`consensus.state.handlers.leases.DRIFT`).
    "drift": FaultSpec(least=0.01, most=0.05, exists=0.3),
    # Mean seconds per gossip message on a slow node.
    "slow_node": FaultSpec(least=0.005, most=0.05, exists=0.2),
    # Number of log entries that triggers compaction.
    "compaction": FaultSpec(least=10, most=80, exists=0.4),
}

FAULTS: Final[dict[str, FaultSpec]] = {
    **_NEMESIS,
    # Operator actions: mean seconds between occurrences.
    "deploy": FaultSpec(least=1, most=6, exists=0.9),
    "staged": FaultSpec(least=2, most=10, exists=0.5),
    "bad_image": FaultSpec(least=4, most=20, exists=0.5),
    "scale": FaultSpec(least=2, most=10, exists=0.6),
    "restart": FaultSpec(least=4, most=20, exists=0.4),
    "drain": FaultSpec(least=8, most=30, exists=0.4),
    "stop": FaultSpec(least=5, most=20, exists=0.3),
    "quota": FaultSpec(least=3, most=10, exists=0.2),
    # Number of singleton services.
    "singleton": FaultSpec(least=1, most=3, exists=0.3),
    # Number of preempting services deployed at the end, each with as many replicas as there are nodes.
    "crowd": FaultSpec(least=1, most=2, exists=0.2),
    # Mean seconds between load changes on autoscaled services.
    "surge": FaultSpec(least=10, most=40, exists=0.2),
}

VOLUME_FAULTS: Final[dict[str, FaultSpec]] = {
    **_NEMESIS,
    # Probability per step of a transfer.
    "transfer_crash": FaultSpec(least=0.002, most=0.04, exists=0.6),
    # Mean seconds between long outages of a node whose volume has a standby.
    "owner_outage": FaultSpec(least=8, most=25, exists=0.6),
    # Operator actions: mean seconds between occurrences.
    "move": FaultSpec(least=2, most=12, exists=0.8),
    "cancel": FaultSpec(least=1, most=8, exists=0.4),
    "standby": FaultSpec(least=3, most=15, exists=0.8),
    "promote": FaultSpec(least=1, most=4, exists=0.85),
    "drain": FaultSpec(least=6, most=25, exists=0.4),
    "deploy": FaultSpec(least=5, most=25, exists=0.4),
    "restart": FaultSpec(least=5, most=25, exists=0.4),
    # Mean seconds between volumes that are deleted and recreated empty.
    "recreate": FaultSpec(least=8, most=30, exists=0.5),
}
