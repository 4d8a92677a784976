"""Tell the servers, which can hold data, from the witnesses, which only vote. No I/O.

Two servers cannot both accept writes and keep two copies while one is down. So where an operator has declared a
witness beside them, an owner without a standby goes on alone by default. Only that declaration counts: a cordon or a
fault leaves a cluster of three servers as strict as it was.
"""

from collections.abc import Collection

from consensus.state.cluster import ClusterState
from consensus.state.records.nodes import NodeRecord
from orca.model.ids import NodeId


def machine_of(node: NodeRecord) -> str:
    """Return what the nodes on one host have in common. They share its disk and its fate."""
    host = node.addresses.mesh.rpartition(":")[0].strip("[]")
    return "localhost" if host.startswith("127.") or host == "::1" else host or node.id


def same_host(state: ClusterState, node: NodeId, alive: Collection[NodeId]) -> frozenset[NodeId]:
    """Return `node` and the others of `alive` on its host.

    A node that is down is alone: a live one with its address may be its replacement.
    """
    if node not in alive or node not in state.nodes:
        return frozenset({node})
    host = machine_of(state.nodes[node])
    return frozenset(other for other in alive if other in state.nodes and machine_of(state.nodes[other]) == host)


def server_count(state: ClusterState) -> int:
    """Return the number of hosts that are meant to hold data, whether or not they work at the moment."""
    return len({machine_of(node) for node in state.nodes.values() if not node.is_witness})


def witnesses(state: ClusterState) -> list[NodeId]:
    """Return the nodes that only vote."""
    return [node.id for node in state.nodes.values() if node.is_witness]


def relies_on_witness(state: ClusterState) -> bool:
    """Return whether a witness stands in for a third server."""
    return bool(witnesses(state)) and server_count(state) <= 2


def copies_wanted(state: ClusterState, asked: int) -> int:
    """Return how many of the `asked` copies of a database should exist. Beside a witness, two are enough."""
    return min(asked, 2) if relies_on_witness(state) else asked
