"""Plans for Raft runs: one with random faults, and others that each stress one part of the protocol."""

from typing import Final

import msgspec

from consensus.raft import RaftConfig
from simulations.fault_selection import FaultMix, only_faults
from simulations.world import RandomStream


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters of a run. Fields left as None are drawn from the seed."""

    name: str = "raft"
    voters: int | None = None
    learners: int | None = None
    clients: int | None = None
    chaos_s: float = 30.0
    mood: FaultMix | None = None
    config: RaftConfig | None = None
    has_ambush: bool = False


def draw_config(chance: RandomStream) -> RaftConfig:
    """Draw limits small enough to be reached: windows, chunk sizes, and entries kept after compaction."""
    return RaftConfig(
        append_entries_max=chance.between(1, 16),
        append_bytes_max=chance.between(64, 4096),
        inflight_appends_max=chance.between(1, 8),
        inflight_bytes_max=chance.between(256, 8192),
        snapshot_chunk_bytes=chance.between(64, 1024),
        trailing_entries_max=chance.between(1, 20),
        uncommitted_entries_max=chance.between(20, 200),
        reads_max=chance.between(4, 64),
        forwards_max=chance.between(4, 64),
        forward_timeout_s=chance.uniform(0.5, 3),
        apply_entries_max=chance.between(1, 8),
    )


CHAOS: Final = Plan()
"""Random group size, faults and limits."""

_FAST_ELECTIONS: Final = RaftConfig(
    append_entries_max=1, inflight_appends_max=1, snapshot_chunk_bytes=256, heartbeat_s=0.05, election_timeout_s=0.2
)

ELECTIONS: Final = Plan(
    name="elections",
    voters=5,
    learners=0,
    clients=5,
    chaos_s=90.0,
    mood=only_faults(slow_network=0.05, crash=0.6, partition=0.8, crash_between=0.004),
    config=_FAST_ELECTIONS,
)
"""Leaders last a second or less and send one entry per message, so entries of many terms reach few nodes."""

AMBUSH: Final = msgspec.structs.replace(
    ELECTIONS, name="ambush", chaos_s=45.0, mood=only_faults(slow_network=0.03, partition=3.0), has_ambush=True
)
"""Faults follow votes, new leaders and their first commits; see `ElectionAmbush`."""

CHANGES: Final = Plan(
    name="changes",
    learners=0,
    clients=3,
    mood=only_faults(slow_network=0.03, change=0.15, partition=0.6, crash=2, loss=0.1),
    config=_FAST_ELECTIONS,
)
"""Constant membership changes during partitions."""

READS: Final = Plan(
    name="reads",
    learners=1,
    clients=6,
    mood=only_faults(partition=1.5, one_way=1.5, pause=1.5, transfer=3),
)
"""Deposed leaders that are unaware of it, while clients write elsewhere."""

RESTORES: Final = Plan(
    name="restores",
    voters=3,
    learners=0,
    clients=3,
    mood=only_faults(restore=0.5, partition=1.0, one_way=1.5, slow_network=0.02),
    config=_FAST_ELECTIONS,
)
"""Voters return from earlier snapshots of their disks, while another voter lags or campaigns."""

PLANS: Final = (CHAOS, ELECTIONS, AMBUSH, CHANGES, READS, RESTORES)
