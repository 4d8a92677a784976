"""Check that autoscaled services stay within their limits and do not oscillate under constant load."""

from typing import Final

from consensus.log_store_interface import Entry, EntryKind
from consensus.state.commands import Autoscale, decode_command
from orca.model.ids import LogIndex, NodeId, ServiceId, Term
from simulations.checkers.node_base import NodeChecker
from simulations.nodes.scaling import MAX_REPLICAS, Scaling

UNDER_WAY_S: Final = 35.0
"""Maximum delay of a decision made before the load changed: a proposal times out after 30 s."""


class ScalingStability(NodeChecker):
    """Checks scaling decisions as they are committed."""

    name = "swings"
    scaling: Scaling

    def __init__(self) -> None:
        super().__init__()
        self.changes = 0
        self._index = LogIndex(0)
        self._present: dict[ServiceId, int] = {}
        self._shrunk_at: dict[ServiceId, float] = {}

    def applied(self, node: NodeId, term: Term, entry: Entry, digest: int) -> None:
        """Check each entry when the first node applies it."""
        if entry.index <= self._index:
            return
        self._index = entry.index
        if not entry.payload or entry.kind is not EntryKind.NORMAL:
            return
        command = decode_command(entry.payload)
        if isinstance(command, Autoscale):
            self._adjusted(command)

    def _adjusted(self, command: Autoscale) -> None:
        service, now = command.service, self.cluster.world.now
        if command.before != self._present.get(service, 1):
            return  # rejected: another leader scaled first
        self._present[service] = command.replicas
        self.changes += command.replicas != command.before
        if not 1 <= command.replicas <= MAX_REPLICAS:
            self.fail(f"{service} is scaled to {command.replicas} replicas")
        if command.replicas < command.before:
            self._shrunk_at[service] = now
        elif command.replicas > command.before:
            since = self.scaling.changed_at[service] + UNDER_WAY_S
            if self._shrunk_at.get(service, 0.0) > since:
                self.fail(f"{service} was scaled down and up again under constant load")
