"""Check that no user change takes a project above its quota, or further above it."""

from consensus.log_store_interface import Entry, EntryKind
from consensus.state.apply import apply
from consensus.state.cluster import ClusterState
from consensus.state.commands import (
    Change,
    RemoveQuota,
    SetQuota,
    decode_command,
)
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from orca.model.ids import LogIndex, NodeId, ProjectName, Term
from simulations.checkers.node_base import NodeChecker


class Quotas(NodeChecker):
    """Replays the log and compares the desired replica count before and after each entry."""

    name = "quotas"

    def __init__(self) -> None:
        super().__init__()
        self._state: ClusterState | None = None
        self._index = LogIndex(0)

    def applied(self, node: NodeId, term: Term, entry: Entry, digest: int) -> None:
        """Check each entry when the first node applies it."""
        if self._state is None:
            state = self.cluster.hosts[node].replica.state
            self._state, self._index = decode_snapshot(encode_snapshot(state)), LogIndex(entry.index - 1)
        if entry.index != self._index + 1:
            return
        self._index = entry.index
        if not entry.payload or entry.kind is not EntryKind.NORMAL:
            return
        command = decode_command(entry.payload)
        before = {project: desired_replicas(self._state, project) for project in self._state.quotas}
        apply(self._state, entry.index, command)
        # Automatic changes, such as rollbacks, are exempt from quotas, and a new quota stops no replicas.
        if not isinstance(command, Change) or isinstance(command, SetQuota | RemoveQuota):
            return
        for project, replicas in before.items():
            limit, after = self._state.quotas[project].copies, desired_replicas(self._state, project)
            if limit is not None and after > max(limit, replicas):
                what = type(command).__name__
                self.fail(
                    f"{what} at {entry.index}: {project} wants {after} replicas, not {replicas}; its quota is {limit}"
                )


def desired_replicas(state: ClusterState, project: ProjectName) -> int:
    """Return the total desired replica count of a project."""
    return sum(one.replicas for one in state.services.values() if one.spec.project == project)
