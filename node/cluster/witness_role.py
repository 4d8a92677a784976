"""Make this node a witness if its settings say so, without abandoning anything that it has.

A new node is a witness from its first start. One that has been a full node may still have replicas or the only copy of
some data. It goes on as a full node until the cluster has recorded the change, which needs those to have moved. It then
keeps its engine until nothing is left to stop or clean up, and a marker file tells its next start to do without.
"""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.handlers.nodes import witness_obstacle
from consensus.state.schema import explain_lag
from consensus.state.schema_gates import SchemaGate
from node.cluster.fact_publisher import LocalNode
from node.core.wakeup import Wakeup
from orca.atomic_files import replace_file, sync_directory
from orca.config import NodeConfig
from orca.model.ids import NodeId

_MARKER: Final = "witness"


def starts_as_witness(data_path: Path) -> bool:
    """Return whether the node is a witness that has nothing to look after. Blocks."""
    return (data_path / _MARKER).exists()


def prepare_role(config: NodeConfig, data_path: Path, *, is_new: bool) -> NodeConfig:
    """Bring the marker into line with the settings, and return those with which the node runs. Blocks."""
    if config.witness and is_new:
        _write_marker(data_path)
    if not starts_as_witness(data_path):
        return config

    if not config.witness:
        (data_path / _MARKER).unlink()
        sync_directory(data_path)
        return config

    # The proxy takes unused loopback ports, so that the host can go on serving something else at 80 and 443.
    without_model = replace(config.ai, enabled=False)
    return replace(config, docker=False, http_host="127.0.0.1", http_port=0, https_port=0, ai=without_model)


def why_not_witness(state: ClusterState, node: NodeId) -> str:
    """Return why the cluster cannot record `node` as a witness yet; empty if it can or has."""
    if state.schema < SchemaGate.WITNESSES:
        return explain_lag(state, SchemaGate.WITNESSES) or "the cluster has yet to upgrade its schema"
    if node not in state.nodes:
        return "it is still joining"
    return witness_obstacle(state, state.nodes[node])


async def become_witness(
    local_node: LocalNode, data_path: Path, state: Callable[[], ClusterState], decided: Wakeup
) -> None:
    """Publish how far this node is from being a witness, until cancelled. Its registration asks for the change."""
    node = local_node.facts.id
    has_marker = await trio.to_thread.run_sync(starts_as_witness, data_path)
    while True:
        heard = decided.count
        record = state().nodes.get(node)
        is_recorded = record is not None and record.is_witness
        local_node.set_witness(is_witness=has_marker or is_recorded, problem=why_not_witness(state(), node))

        if is_recorded and not has_marker and not _has_remains(state(), node):
            with suppress(OSError):  # without the marker, the node merely keeps using its engine
                await trio.to_thread.run_sync(_write_marker, data_path)
                has_marker = True
        await decided.wait(heard)


def _has_remains(state: ClusterState, node: NodeId) -> bool:
    """Return whether `node` may still have a container to remove, or a copy to clean up."""
    if state.allocation_table.of_node(node):
        return True
    is_member = any(node in group.members for group in state.postgres.values())
    return is_member or any(leftover.node == node for leftover in state.leftovers.values())


def _write_marker(data_path: Path) -> None:
    replace_file(data_path / _MARKER, b"", is_synced=True)
