"""What a host is without its daemon: its disks, its faults, and its links to the others."""

from collections import defaultdict
from collections.abc import Callable
from typing import Final

from consensus.state.cluster import ClusterState
from orca.model.ids import NodeId, ProjectName, ServiceId, StateRevision
from orca.model.units import WallMs
from simulations.control_plane import ControlPlane
from simulations.failover.pool import MemberDirectory, Place

PROJECT: Final = ProjectName("shop")
DATABASE: Final = ServiceId("shop/db")
FRONTEND: Final = ServiceId("shop/web")
VOLUME: Final = "shop/data"
CUTS: Final = ("partition", "blip", "new_address")
MESH_FAULTS: Final = ("large_packets", "rejected_certificate")
"""Gossip goes on during these."""
SLOW_WRITE_S: Final = (1.5, 4.0)
"""The range of the time that a slow disk takes for one sync."""
STARVED_S: Final = (1.0, 5.0)
"""The range of the time for which a starved daemon does not run."""


def volume_of(project: ProjectName) -> str:
    """Return the ID of the only volume of the project, or of one of its previews."""
    return f"{project}/data"


class Machine:
    """`places` has the volume of the project, and those of its previews.

    `faults` has the names of those that last; `nemesis` lists them. `unreachable` are the nodes that get none of its
    messages. `felt` is called with a fault's name whenever it changes what happens.
    """

    def __init__(self, plane: ControlPlane, node: NodeId, felt: Callable[[str], None]) -> None:
        self.plane, self.node, self.felt = plane, node, felt
        self.rng = plane.world.random_stream(f"host {node}")
        self.faults: dict[str, None] = {}
        self.unreachable: list[NodeId] = []
        self.mount = plane.fresh()
        self.directories: dict[str, MemberDirectory] = {}
        self.places = defaultdict[ProjectName, Place](Place)
        self.applied = 0
        self.served_at = StateRevision(0)
        """The revision at which it last began to hand its data over. It is stored outside the pool."""
        self.has_quorum = True
        self.clock_step_ms = self.rng.pick((-1, 1)) * self.rng.pick((60_000, 86_400_000))
        self.runs_at = 0.0
        """When its daemon next gets the processor, if that is starved."""
        self.has_endless_leases = False
        """Whether it takes every lease for valid, which is the worst that a wrong clock can do."""

    @property
    def state(self) -> ClusterState:
        """The state that it has applied."""
        return self.plane.log[self.applied]

    @property
    def is_running(self) -> bool:
        """Whether its containers run."""
        return not self.suffers("removed", "power", "hang")

    @property
    def has_daemon(self) -> bool:
        """Whether its daemon runs."""
        return not self.suffers("removed", "power", "hang", "daemon")

    @property
    def is_in_touch(self) -> bool:
        """Whether gossip and Raft reach its daemon."""
        is_waiting = self.plane.world.now < self.runs_at and self.suffers("starved_cpu")
        return not (is_waiting or self.suffers("removed", "power", "hang", "daemon", "lost_control", "mute", *CUTS))

    @property
    def is_current(self) -> bool:
        """Whether a read barrier would return now."""
        return self.has_quorum and self.applied == len(self.plane.log) - 1

    def suffers(self, *faults: str) -> bool:
        """Return whether it has one of `faults`, which then counts as having had an effect."""
        for fault in self.faults:
            if fault in faults:
                self.felt(fault)
                return True
        return False

    def reaches(self, other: Machine) -> bool:
        """Return whether a packet from this host arrives at `other`."""
        if other.node in self.unreachable:
            self.felt("one_way")
            return False
        is_cut = other is not self and (self.suffers("mute", *CUTS) or other.suffers(*CUTS))
        return not is_cut and other.is_running

    def talks_to(self, other: Machine) -> bool:
        """Return whether a connection between the two works."""
        return self.reaches(other) and other.reaches(self) and not self._has_mesh_fault(other, is_large=True)

    def _has_mesh_fault(self, other: Machine, *, is_large: bool) -> bool:
        faults = MESH_FAULTS if is_large else ("rejected_certificate",)
        return other is not self and (self.suffers(*faults) or other.suffers(*faults))

    def write_delay_s(self, syncs: int = 1) -> float:
        """Return how much longer than usual it takes to write something."""
        if self.suffers("starved_cpu"):
            return syncs * self.rng.uniform(*STARVED_S)
        return syncs * self.rng.uniform(*SLOW_WRITE_S) if self.suffers("slow_disk") else 0.0

    def wall(self) -> WallMs:
        """Return the time on its clock."""
        return WallMs(self.plane.wall() + (self.clock_step_ms if self.suffers("clock_step") else 0))

    def send(self, other: Machine, deliver: Callable[[], None], *, is_large: bool = False) -> None:
        """Send a message to the daemon of `other`. It may be lost, or be overtaken by later ones."""
        if self._has_mesh_fault(other, is_large=is_large):
            return
        if self.reaches(other) and not (self.suffers("loss") and self.rng.happens(0.3)):
            delay_s = self.rng.pause_s(3.0 if self.suffers("slow_network") else 0.05)
            self.plane.world.after(delay_s, lambda: deliver() if other.has_daemon else None)
