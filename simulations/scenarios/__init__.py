"""Named scenarios and regression seeds.

- `raft` injects all kinds of faults into a Raft group. The other plans of `raft_fault_plans` each stress one area.
- `subgroup` tests automatic voter selection while nodes join, leave and die.
- `recovery` forces a new quorum after the old one is lost.
- `images` restores voters from images of their disks at any time, which can leave the group with two histories.
- `yardstick` runs the same clients against PySyncObj, as a negative control.
- `gossip` injects faults into a gossip cluster.
- `services` injects faults into complete nodes. `services-large` has 50 nodes and 1,000 services.
- `volumes` moves and promotes the volumes of databases on complete nodes, under the same faults.
- `postgres` fails over, updates and drains a replicated database.
- `failover` does the same to a project whose volumes fail over.
"""

from collections.abc import Callable
from typing import Final

from simulations.scenarios import (
    failover,
    gossip,
    postgres,
    quorum_recovery,
    raft,
    restored_voter,
    services,
    volumes,
    voter_selection,
)
from simulations.scenarios.raft_fault_plans import PLANS, Plan
from simulations.scenarios.report import Report


def _negative_control(seed: int, trace: Callable[[str], None] | None) -> Report:
    from simulations.scenarios import pysyncobj_negative_control  # needs the `bench` extra

    return pysyncobj_negative_control.run(seed, trace)


def _raft_scenario(plan: Plan) -> Callable[[int, Callable[[str], None] | None], Report]:
    return lambda seed, trace: raft.run(seed, plan, trace=trace)


SCENARIOS: Final[dict[str, Callable[[int, Callable[[str], None] | None], Report]]] = {
    **{plan.name: _raft_scenario(plan) for plan in PLANS},
    quorum_recovery.NAME: quorum_recovery.run,
    restored_voter.NAME: restored_voter.run,
    voter_selection.NAME: voter_selection.run,
    gossip.NAME: gossip.run,
    services.NAME: services.run,
    services.LARGE.name: lambda seed, trace: services.run(seed, trace, services.LARGE),
    volumes.NAME: volumes.run,
    postgres.NAME: postgres.run,
    failover.NAME: failover.run,
    "yardstick": _negative_control,
}
