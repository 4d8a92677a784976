"""The history of client operations and their results."""

import enum
from collections.abc import Iterator

from simulations.registers import Kind, Operation, Outcome


class Ending(enum.Enum):
    """The result of an operation as its client saw it."""

    OPEN = "open"
    DONE = "done"
    FAILED = "failed"
    """It definitely did not take effect."""
    UNKNOWN = "unknown"
    """It may have taken effect, or may still do so."""


class Record:
    """One operation, from call to response.

    `called` and `returned` are logical timestamps from `World.moment`. `outcome` is set only for DONE.
    """

    __slots__ = ("called", "client", "ending", "operation", "outcome", "returned")

    def __init__(self, client: str, operation: Operation, called: int) -> None:
        self.client = client
        self.operation = operation
        self.called = called
        self.returned: int | None = None
        self.outcome: Outcome | None = None
        self.ending = Ending.OPEN

    def end(self, ending: Ending, returned: int, outcome: Outcome | None = None) -> None:
        """Record the client's final result."""
        assert self.ending is Ending.OPEN, f"{self.operation.request} ended twice"
        self.ending, self.returned, self.outcome = ending, returned, outcome

    def __str__(self) -> str:
        operation, outcome = self.operation, self.outcome
        asked = " ".join(filter(None, (operation.kind.value, operation.key, operation.word)))
        if operation.kind is Kind.SWAP:
            asked += f" for {operation.expected!r}"
        told = self.ending.value if outcome is None else f"{outcome.value!r}{'' if outcome.is_done else ' (not done)'}"
        return f"[{self.called}, {self.returned}] {operation.request}: {asked} -> {told}"


class History:
    """All operations of a run, in call order."""

    def __init__(self) -> None:
        self.records: list[Record] = []

    def add(self, record: Record) -> None:
        """Record the call of an operation."""
        self.records.append(record)

    def by_key(self) -> dict[str, list[Record]]:
        """Group the operations by register. Registers are independent."""
        keys: dict[str, list[Record]] = {}
        for record in self.records:
            keys.setdefault(record.operation.key, []).append(record)
        return keys

    def acknowledged(self) -> Iterator[Record]:
        """Yield the writes that were acknowledged to a client."""
        for record in self.records:
            if record.ending is Ending.DONE and record.operation.kind is not Kind.READ:
                yield record

    def count(self, ending: Ending) -> int:
        """Count the operations with the given result."""
        return sum(record.ending is ending for record in self.records)
