"""Helpers to check that a healed Raft group makes progress: it has a leader, and all members catch up."""

from collections.abc import Mapping
from typing import Final

from orca.model.ids import NodeId
from simulations.register_node import RegisterNode

NAME: Final = "progress"


def recoverable_members(processes: Mapping[NodeId, RegisterNode]) -> list[RegisterNode]:
    """Return the members of the leader's group that can still restart, or [] if there is no leader."""
    leader = current_leader(processes)
    if leader is None:
        return []
    members = [processes[name] for name in leader.machine.membership.members if name in processes]
    return [member for member in members if not member.is_permanently_down]


def current_leader(processes: Mapping[NodeId, RegisterNode]) -> RegisterNode | None:
    """Return the leader of the highest term."""
    leaders = [process for process in processes.values() if process.is_leader]
    return max(leaders, key=lambda process: process.machine.term) if leaders else None


def is_settled(processes: Mapping[NodeId, RegisterNode]) -> bool:
    """Return whether every member has applied the whole log."""
    leader = current_leader(processes)
    if leader is None or leader.machine.commit_index < leader.machine.last_index:
        return False
    return all(
        member.is_up and member.state.applied == leader.state.applied for member in recoverable_members(processes)
    )


def describe(processes: Mapping[NodeId, RegisterNode]) -> str:
    """Describe the state of each node, for failure messages."""
    parts = []
    for process in processes.values():
        if not process.is_up:
            parts.append(f"{process.node} is {'gone' if process.is_permanently_down else 'down'}")
            continue
        machine = process.machine
        parts.append(
            f"{process.node} is {machine.role.value} of term {machine.term}, last {machine.last_index}, "
            f"commit {machine.commit_index}, applied {process.state.applied}, group {machine.membership}"
        )
    return "; ".join(parts)
