"""Check that every acknowledged write is in each node's final state, with the outcome the client saw."""

from collections.abc import Mapping

from orca.model.ids import NodeId
from simulations.operation_history import History
from simulations.registers import Registers

NAME = "durability"


def find_lost_writes(history: History, states: Mapping[NodeId, Registers]) -> list[str]:
    """Describe each write that some node is missing or recorded with a different outcome."""
    lost = []
    for record in history.acknowledged():
        request = record.operation.request
        without = [node for node, state in states.items() if request not in state.answers]
        if without:
            lost.append(f"acknowledged write {record} is unknown to {', '.join(without)}")
            continue
        others = [node for node, state in states.items() if state.answers[request] != record.outcome]
        if others:
            lost.append(f"acknowledged write {record} had another outcome at {', '.join(others)}")
    return lost
