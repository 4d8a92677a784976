"""The fault that restores a Raft node's disk from an earlier snapshot."""

import math
from collections.abc import Mapping
from typing import Final

import msgspec

from consensus.log_store_interface import LoadedLog
from consensus.raft import RaftConfig
from orca.model.ids import NodeId
from simulations.register_node import RegisterNode
from simulations.world import World

_VOTERS_MIN: Final = 3
"""In a smaller group, one disk is not a minority."""


class DiskRestorer:
    """Takes snapshots of all disks, and rolls back one node at a time.

    A restored node that hears neither from all voters nor from an observer of its loss cannot tell it from a restart.
    The fault leaves that case out: until the node has recovered, it waits for missing voters without a limit.
    """

    def __init__(self, world: World, processes: Mapping[NodeId, RegisterNode]) -> None:
        self.restores = 0
        self._world = world
        self._processes = processes
        self._rng = world.random_stream("restorer")
        self._snapshots: dict[NodeId, list[LoadedLog]] = {}
        self._recovering: tuple[RegisterNode, RaftConfig] | None = None

    def restore(self, victim: RegisterNode | None) -> None:
        """Take snapshots, then crash `victim` and give it an earlier disk, if the group can tolerate that."""
        earlier = [] if victim is None else list(self._snapshots.get(victim.node, ()))
        for node, process in self._processes.items():
            self._snapshots.setdefault(node, []).append(process.durable())
        if victim is None or not earlier or not self._end_recovery() or not self._is_minority_everywhere():
            return
        snapshot = earlier[-1] if self._rng.happens(0.5) else self._rng.pick(earlier)
        self.restores += snapshot != victim.durable()
        self._world.note(f"the disk of {victim.node} is restored to entry {snapshot.last_index}")
        self._recovering = (victim, victim.tuning.raft)
        victim.tuning.raft = msgspec.structs.replace(victim.tuning.raft, restart_wait_s=math.inf)
        victim.crash()
        victim.disk.roll_back(snapshot)

    def _end_recovery(self) -> bool:
        """Return whether the previous victim has recovered."""
        if self._recovering is not None:
            process, config = self._recovering
            if not process.is_free or process.machine.is_recovering:
                return False
            process.tuning.raft, self._recovering = config, None
        return True

    def _is_minority_everywhere(self) -> bool:
        groups = [process.membership for process in self._processes.values()]
        return all(len(group.voters) >= _VOTERS_MIN for group in groups if group is not None and group.voters)
