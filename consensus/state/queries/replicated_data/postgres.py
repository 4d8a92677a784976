"""A replicated Postgres database as replicated data. `consensus.postgres` has its rules."""

from collections.abc import Collection, Container, Iterable

from msgspec.structs import replace

from consensus.postgres.group import GroupPhase, PostgresGroup
from consensus.postgres.health import accepts_writes, reports_of
from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.interface import MemberGroup, StandbyCopy, StatusOf
from consensus.state.queries.replicated_data.postgres_status import postgres_view
from consensus.state.queries.witnesses import copies_wanted
from orca.model.ids import NodeId, ServiceId, display_name
from orca.model.replicas.allocation import Allocation
from orca.model.services.views import ServiceView
from orca.model.spec.service import ServiceSpec


def lost_members(state: ClusterState, group: PostgresGroup) -> set[NodeId]:
    """Return the members whose node was removed or whose volume is gone."""
    lost = {node for volume in group.volumes if volume in state.volumes for node in state.volumes[volume].lost}
    return {node for node in group.members if node in lost or node not in state.nodes}


class PostgresDatabase(MemberGroup):
    """The group of one service. Its owner is the primary."""

    def __init__(self, state: ClusterState, service: ServiceId) -> None:
        self._state = state
        group = self._group = state.postgres[service]
        self.service, self.volumes, self.owner, self.members = service, group.volumes, group.primary, group.members

    def standbys(self) -> list[StandbyCopy]:
        """Return the other members, in the order in which they got their first copy. Those without one come last."""
        seeded, nodes = self._group.seeded, self._state.nodes
        return [
            StandbyCopy(node, nodes[node].name if node in nodes else node, is_complete=node in seeded)
            for node in dict.fromkeys((*seeded, *self.members))
            if node != self.owner
        ]

    def has_every_write(self, nodes: Collection[NodeId]) -> bool:
        """Return whether `nodes` have the intact copy of the primary, or those of all guarantors."""
        group = self._group
        intact = (group.members.keys() - lost_members(self._state, group)).intersection(nodes)
        return group.primary in intact or (group.is_protected and intact.issuperset(group.guarantors.values()))

    def takeover_command(self, volume: str) -> str:
        """Return the forced switchover, which applies to all volumes."""
        del volume
        return f"orca switchover {display_name(self.service)} --to NODE --accept-loss"

    def is_member(self, spec: ServiceSpec) -> bool:
        """Return whether `spec` is a revision of the service with replication turned on."""
        return spec.id == self.service and spec.postgres is not None

    def takes_traffic(self, allocation: Allocation) -> bool:
        """Return whether it is the serving primary, or a server from before replication was turned on."""
        if not self.is_member(self._state.spec_of(allocation)):
            return True
        return allocation.node == self.owner and self._group.phase in {GroupPhase.SERVING, GroupPhase.STEPPING_DOWN}

    def survives_owner(self) -> bool:
        """Return whether every acknowledged commit is on one of the guarantors."""
        return self._group.is_protected

    def accepts_writes(self, status_of: StatusOf, alive: Container[NodeId]) -> bool:
        """Return whether the primary is known to acknowledge commits."""
        placed = self._state.allocations_of(self.service)
        return accepts_writes(self._group, reports_of(self._group, placed, status_of, alive))

    def with_status(
        self, view: ServiceView, placed: Iterable[Allocation], status_of: StatusOf, alive: Container[NodeId]
    ) -> ServiceView:
        """Set the view's `postgres`, and the number of replicas that this cluster is meant to run."""
        view = replace(view, replicas=copies_wanted(self._state, view.replicas))
        reports = reports_of(self._group, placed, status_of, alive)
        return replace(view, postgres=postgres_view(self._state, self.service, reports))

    def forget(self) -> None:
        """Remove the group's record."""
        del self._state.postgres[self.service]
