"""Check what must hold even after a restored voter has left a Raft group with two histories."""

from consensus.log_store_interface import Entry, EntryKind
from orca.model.ids import LogIndex, NodeId, Term
from simulations.checker_base import Checker


class HistoriesStayApart(Checker):
    """No node applies a command on top of another history, or installs a snapshot that lacks what it has applied.

    A digest covers every command that led to a state, so the digests form a tree whose branches are the histories.
    """

    name = "one history"

    def __init__(self) -> None:
        super().__init__()
        self._results: dict[Entry, int] = {}
        self._parents: dict[int, int] = {}
        self._reached: dict[NodeId, int] = {}

    def started(self, node: NodeId, applied: LogIndex, digest: int) -> None:
        """Resume tracking from the node's snapshot."""
        self._reached[node] = digest

    def applied(self, node: NodeId, term: Term, entry: Entry, digest: int) -> None:
        """Check that a command leads to the same state wherever it is applied."""
        before = self._reached[node]
        self._reached[node] = digest
        if digest == before:
            return
        self._parents[digest] = before
        is_command = bool(entry.payload) and entry.kind is EntryKind.NORMAL
        if is_command and self._results.setdefault(entry, digest) != digest:
            self.fail(f"{node} applied entry {entry.index} of term {entry.term} on top of another history")

    def restored(self, node: NodeId, index: LogIndex, digest: int) -> None:
        """Check that the snapshot descends from the state that it replaces."""
        ancestor: int | None = digest
        while ancestor is not None and ancestor != self._reached[node]:
            ancestor = self._parents.get(ancestor)
        if ancestor is None:
            self.fail(f"a snapshot up to {index} has overwritten another history on {node}")
        self._reached[node] = digest
