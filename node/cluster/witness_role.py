"""Make this node a witness if its settings say so, without abandoning anything that it has.

A new node is a witness from its first start. One that has been a full node may still have replicas or the only copy of
some data. It goes on as a full node until the cluster has recorded the change, which needs those to have moved. It then
keeps its engine until nothing is left to stop or clean up, and a marker file tells its next start to do without.

A witness stays one until its settings say otherwise. If a forgotten flag were enough, a small host far away would get
replicas and a standby.
"""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.base import OLDEST_WORKING_SCHEMA
from consensus.state.handlers.nodes import witness_obstacle
from node.cluster.fact_publisher import LocalNode
from node.core.tasks.wakeup import Wakeup
from orca.config import NodeConfig
from orca.host.atomic_files import replace_file, sync_directory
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

    # A node without an identity has no role to keep. Its marker is from a join that failed.
    keeps_role = config.witness is None and not is_new
    if not (config.witness or keeps_role):
        (data_path / _MARKER).unlink()
        sync_directory(data_path)
        return config

    config = replace(config, witness=True)
    # The proxy takes unused loopback ports, so that the host can go on serving something else at 80 and 443.
    without_model = replace(config.ai, enabled=False)
    return replace(config, docker=False, http_host="127.0.0.1", http_port=0, https_port=0, ai=without_model)


def wanted_role(config: NodeConfig, state: ClusterState, node: NodeId) -> bool | None:
    """Return whether `node` should be recorded as a witness; None to leave its record as it is."""
    # The state is migrated only once every node has registered, and until then it may reject a role.
    if config.witness is None or state.schema < OLDEST_WORKING_SCHEMA:
        return None
    return config.witness and not why_not_witness(state, node)


def why_not_witness(state: ClusterState, node: NodeId) -> str:
    """Return why the cluster cannot record `node` as a witness yet; empty if it can or has."""
    if node not in state.nodes:
        return "it is still joining"
    return witness_obstacle(state, state.nodes[node])


async def become_witness(
    local_node: LocalNode, config: NodeConfig, data_path: Path, state: Callable[[], ClusterState], decided: Wakeup
) -> None:
    """Publish how far this node is from being a witness, until cancelled. Its registration asks for the change."""
    node = local_node.facts.id
    has_marker = await trio.to_thread.run_sync(starts_as_witness, data_path)
    while True:
        heard = decided.count
        record = state().nodes.get(node)
        is_recorded = record is not None and record.is_witness
        problem = why_not_witness(state(), node) if config.witness else ""
        local_node.set_witness(is_witness=has_marker or is_recorded, problem=problem)

        # The record alone must not write the marker: right after a start, it may be from before `--no-witness`.
        if config.witness and is_recorded and not has_marker and not _has_remains(state(), node):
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
