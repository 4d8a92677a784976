"""Keep a caller that is limited to projects from reaching beyond them."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from consensus.state.cluster import ClusterState
from consensus.state.queries.ingress.traffic_claims import NodeClaims, claim_conflict
from node.services.host_access_policy import check_nothing_added
from orca.errors import ForbiddenError
from orca.model.ids import ProjectName
from orca.model.spec.service import ServiceSpec


@dataclass(frozen=True)
class Reach:
    """Checks specs against the caller's `projects`; none means all."""

    node_claims: Callable[[], NodeClaims]

    def check(self, state: ClusterState, specs: Sequence[ServiceSpec], projects: Collection[ProjectName]) -> None:
        """Raise ForbiddenError if `specs` reach beyond `projects`. It comes first: other errors name other services."""
        check_nothing_added(state, specs, projects)
        self.check_claims(state, specs, projects)

    def check_claims(
        self, state: ClusterState, specs: Sequence[ServiceSpec], projects: Collection[ProjectName]
    ) -> None:
        """Raise ForbiddenError if `specs` would take the traffic of others."""
        node = self.node_claims() if projects else NodeClaims()
        if reason := claim_conflict(state, specs, projects, node):
            raise ForbiddenError(reason)
