"""Refuse the first start of this release beside nodes that are too old for it, and report those that are away.

The mesh rejects such nodes at any time. A node that was upgraded ahead of them would therefore run cut off from its
cluster, and stop its singletons and other replicas that need the cluster. It exits before it acts on any replica
instead, so that its previous release can take over again. A node that has registered with this release goes on, because
one straggler must not keep the upgraded nodes from restarting.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.commands.base import OLDEST_WORKING_SCHEMA
from consensus.state.schema import explain_lag
from node.mesh.driver import Mesh
from node.mesh.release_check import too_old_error
from node.mesh.rpc import ask_all
from node.mesh.stream_purpose import Purpose
from orca.errors import ConflictError
from orca.model.events import Severity
from orca.model.ids import NodeId
from orca.model.monitoring.doctor import Finding
from orca.version import VERSION

CONNECT_S: Final = 3.0


async def check_peer_releases(mesh: Mesh, state: ClusterState, join_peers: Iterable[NodeId]) -> None:
    """Raise ConflictError at a first start if a node that is too old is running. `state` must be replayed."""
    own = state.nodes.get(mesh.node)
    if own is not None and own.release == VERSION:
        return

    async def connect(node: NodeId) -> None:
        async with mesh.connect(node, Purpose.LINK_CHECK):
            pass

    if state.nodes:
        # A record may be behind its node, but is never ahead of it.
        suspects = {node for node, record in state.nodes.items() if record.schema < OLDEST_WORKING_SCHEMA}
        await ask_all(suspects - {mesh.node}, connect, CONNECT_S)
    else:
        # This node is joining, and any one response shows what the cluster runs.
        await ask_all(set(join_peers) - {mesh.node}, connect, CONNECT_S, until=lambda _: True)

    if mesh.too_old_at:
        node = min(mesh.too_old_at)
        name = state.nodes[node].name if node in state.nodes else node
        raise ConflictError(
            too_old_error(f"node {name}").message,
            hint="this daemon has stopped no container, and the release that ran here before can start again",
        )


def upgrade_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield a finding while nodes of an older release keep the state from being migrated."""
    if lag := explain_lag(state, OLDEST_WORKING_SCHEMA):
        yield Finding(
            severity=Severity.ERROR,
            subject="the cluster",
            message="accepts no changes and replaces no replicas until its upgrade is finished",
            mend=lag,
        )
