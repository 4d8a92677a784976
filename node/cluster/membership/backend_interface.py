"""The interface of membership backends: embedded gossip or a sidecar Serf agent.

`Membership` holds the shared logic and delegates the rest to its backend.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol

import msgspec
import trio

import gossip.membership_interface
from gossip.facts import Facts, FactsEvent
from gossip.serf import RotationEnded
from gossip.swim_and_serf_messages import Address
from node.mesh.driver import MeshAddress
from orca.model.nodes.members import KeyReport, MemberView

Publish = Callable[[object], None]
"""Receives fact effects (`FactLearned`, `SendFacts`, `SendBulk`) and gossip effects (`Noted`, `NameLost`, `Left`)."""
MembershipListener = Callable[[gossip.membership_interface.MembershipEvent], None]
"""Receives membership changes and user events."""


class Sinks(NamedTuple):
    """Callbacks for a backend's notifications; neither may block."""

    publish: Publish
    take_news: MembershipListener


class GossipStatus(msgspec.Struct, frozen=True, kw_only=True):
    """Backend statistics. `problem` is the reason why the Serf agent is unavailable."""

    address: str
    profile: str
    is_encrypted: bool
    counts: dict[str, int]
    drops: dict[str, int]
    queues: dict[str, int]
    agent: str = ""
    problem: str = ""
    rpc: str = ""


class MembershipBackend(Protocol):
    """Maintains the member list. Only `is_running` may be used before `run` has started.

    `is_beside`: a sidecar agent represents this node, whose ID is in the agent's tags.
    """

    is_beside: bool

    @property
    def is_running(self) -> bool:
        """Whether the backend has started."""
        ...

    @property
    def cluster(self) -> gossip.membership_interface.Membership:
        """The Serf-level membership interface."""
        ...

    @property
    def facts(self) -> Facts:
        """The facts published by nodes; read-only."""
        ...

    @property
    def health_score(self) -> int:
        """The local health score; 0 is healthy."""
        ...

    async def run(
        self, port: int, mesh: MeshAddress | None, *, task_status: trio.TaskStatus[Address] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Run until cancelled. Reports the advertised address through `task_status`."""
        ...

    def tell(self, event: FactsEvent) -> None:
        """Submit a facts event without blocking. Raises OrcaError."""
        ...

    def views(self) -> list[MemberView]:
        """Return all members, unordered."""
        ...

    def status(self) -> GossipStatus:
        """Return the backend's statistics."""
        ...

    def leave(self) -> None:
        """Announce that this node is leaving, if the backend is responsible for that. Does not block."""
        ...

    async def rotate(self, key: bytes, *, allow_absent: bool) -> tuple[Sequence[KeyReport], RotationEnded | None]:
        """Rotate the key on all members. The result is None on timeout."""
        ...
