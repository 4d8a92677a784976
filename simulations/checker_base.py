"""The checker interface and the violations that checkers report."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from consensus.log_store_interface import Entry
from orca.model.ids import LogIndex, NodeId, Term
from simulations.world import World

TermAt = Callable[[LogIndex], Term | None]


class Violation(NamedTuple):
    """A violation of a checked property."""

    checker: str
    at_s: float
    detail: str

    def __str__(self) -> str:
        return f"{self.checker} at {self.at_s:.3f} s: {self.detail}"


class Checker:
    """Base class of checkers. Override the hooks of interest and call `fail` on a violation."""

    name = ""

    def __init__(self) -> None:
        self._fail: Callable[[str, str], None] | None = None

    def report_to(self, fail: Callable[[str, str], None]) -> None:
        """Set the callback that receives violations."""
        self._fail = fail

    def fail(self, detail: str) -> None:
        """Report a violation."""
        assert self._fail is not None, f"{self.name} has no judge"
        self._fail(self.name, detail)

    def started(self, node: NodeId, applied: LogIndex, digest: int) -> None:
        """Handle `node` starting with the state as of entry `applied`."""

    def stored(self, node: NodeId, prev_term: Term | None, entries: Sequence[Entry]) -> None:
        """Handle `entries` becoming durable on `node`, after an entry of `prev_term` (None if unknown)."""

    def leads(self, node: NodeId, term: Term, snapshot_index: LogIndex, term_at: TermAt) -> None:
        """Handle `node` becoming leader of `term` with the given log. Called once per term."""

    def applied(self, node: NodeId, term: Term, entry: Entry, digest: int) -> None:
        """Handle `node` applying `entry` in `term`, which results in the state `digest`."""

    def restored(self, node: NodeId, index: LogIndex, digest: int) -> None:
        """Handle `node` restoring a snapshot up to `index`."""

    def sent(self, node: NodeId, to: NodeId, message: Any) -> None:
        """Handle `node` sending `message`, whose type depends on the engine."""


class CheckerSet(Checker):
    """Forwards events to a set of checkers and collects their violations."""

    name = "judge"

    def __init__(self, world: World, checkers: Iterable[Checker]) -> None:
        super().__init__()
        self._world = world
        self.checkers = tuple(checkers)
        self.violations: list[Violation] = []
        for checker in self.checkers:
            checker.report_to(self.report)

    def report(self, checker: str, detail: str) -> None:
        """Record a violation."""
        self._world.note(f"VIOLATION {checker}: {detail}")
        self.violations.append(Violation(checker, self._world.now, detail))

    def started(self, node: NodeId, applied: LogIndex, digest: int) -> None:
        """Notify every checker."""
        for checker in self.checkers:
            checker.started(node, applied, digest)

    def stored(self, node: NodeId, prev_term: Term | None, entries: Sequence[Entry]) -> None:
        """Notify every checker."""
        for checker in self.checkers:
            checker.stored(node, prev_term, entries)

    def leads(self, node: NodeId, term: Term, snapshot_index: LogIndex, term_at: TermAt) -> None:
        """Notify every checker."""
        for checker in self.checkers:
            checker.leads(node, term, snapshot_index, term_at)

    def applied(self, node: NodeId, term: Term, entry: Entry, digest: int) -> None:
        """Notify every checker."""
        for checker in self.checkers:
            checker.applied(node, term, entry, digest)

    def restored(self, node: NodeId, index: LogIndex, digest: int) -> None:
        """Notify every checker."""
        for checker in self.checkers:
            checker.restored(node, index, digest)

    def sent(self, node: NodeId, to: NodeId, message: Any) -> None:
        """Notify every checker."""
        for checker in self.checkers:
            checker.sent(node, to, message)
