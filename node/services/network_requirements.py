"""Reject a deploy that needs cluster addresses on nodes that have none. No I/O."""

from collections.abc import Collection, Iterable
from typing import Final

from consensus.state.cluster import ClusterState
from orca.errors import ConflictError
from orca.model.ids import display_name
from orca.model.nodes.facts import NodeFacts
from orca.model.spec.service import ServiceSpec

_MEMBERS_MIN: Final = 2
"""A primary accepts writes once it has a standby."""


def check_cluster_addresses(state: ClusterState, specs: Iterable[ServiceSpec], nodes: Collection[NodeFacts]) -> None:
    """Raise ConflictError if `specs` turn on `postgres`, but too few of the live `nodes` could run its members.

    A database that is already replicated is not checked, so that its project can still be deployed.
    """
    lacking = sorted((node for node in nodes if node.subnet_problem), key=lambda node: node.name)
    if not lacking or len(nodes) - len(lacking) >= _MEMBERS_MIN:
        return
    for spec in specs:
        if spec.postgres is not None and spec.id not in state.postgres:
            raise ConflictError(
                f"{display_name(spec.id)} cannot replicate, because containers get no cluster address on "
                f"{', '.join(node.name for node in lacking)}. On {lacking[0].name}, {lacking[0].subnet_problem}",
                hint="nothing was changed",
            )
