"""The questions that every kind of replicated data answers."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Container, Iterable, Mapping
from typing import NamedTuple

from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.replicas.allocation import Allocation, AllocationStatus
from orca.model.services.views import ServiceView
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs

type StatusOf = Callable[[AllocationId], AllocationStatus | None]


class StandbyCopy(NamedTuple):
    """A copy on another node than the owner.

    One that is refreshed from time to time has all that was written before `data_at_ms`. One that follows the owner
    continuously has no such time; `ReplicatedData.has_every_write` says whether it is current.
    """

    node: NodeId
    node_name: str
    is_complete: bool
    data_at_ms: WallMs | None = None


class ReplicatedData(ABC):
    """Volumes that `owner` writes to and other nodes keep copies of, as of one revision of the state."""

    volumes: Collection[str]
    owner: NodeId

    @abstractmethod
    def standbys(self) -> list[StandbyCopy]:
        """Return the copies on other nodes."""

    @abstractmethod
    def has_every_write(self, nodes: Collection[NodeId]) -> bool:
        """Return whether the copies on `nodes` are known to include every acknowledged write."""

    @abstractmethod
    def takeover_command(self, volume: str) -> str:
        """Return the command that makes a standby the owner of `volume`, even if it lacks the latest writes."""

    def successors(self, nodes: Container[NodeId]) -> list[StandbyCopy]:
        """Return the copies on `nodes` that can take over, if need be through `takeover_command`."""
        return [standby for standby in self.standbys() if standby.is_complete and standby.node in nodes]


class MemberGroup(ReplicatedData):
    """Data that a service replicates itself: each replica is a member with a copy, and only the owner serves clients.

    Like its volumes, a group outlives its service. `members` has the slot of the replica on each node.
    """

    service: ServiceId
    members: Mapping[NodeId, int]

    @abstractmethod
    def is_member(self, spec: ServiceSpec) -> bool:
        """Return whether the replicas of `spec` take part in the replication."""

    @abstractmethod
    def takes_traffic(self, allocation: Allocation) -> bool:
        """Return whether a replica of the service may get its connections once it is ready."""

    @abstractmethod
    def survives_owner(self) -> bool:
        """Return whether the standbys had every acknowledged write when the owner last confirmed it."""

    @abstractmethod
    def accepts_writes(self, status_of: StatusOf, alive: Container[NodeId]) -> bool:
        """Return whether the owner is known to acknowledge writes."""

    @abstractmethod
    def with_status(
        self, view: ServiceView, placed: Iterable[Allocation], status_of: StatusOf, alive: Container[NodeId]
    ) -> ServiceView:
        """Add the roles and lag of the replicas `placed` to the view. The state may be frozen, and so lack indexes."""

    @abstractmethod
    def forget(self) -> None:
        """Remove the group from the state. Only a command's handler may call this."""
