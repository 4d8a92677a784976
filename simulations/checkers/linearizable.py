"""Linearizability checker, using the search of Wing and Gong with Lowe's memoization.

Wing, Gong: *Testing and Verifying Concurrent Objects* (1993). Lowe: *Testing for Linearizability* (2017): the search
never revisits a pair of (set of operations, resulting value). Registers are independent, so each key is checked
separately (Herlihy, Wing 1990: linearizability is local).

An operation with an unknown outcome may take effect at any time after its call, or never. It is omitted if no client
saw its word and no swap expected it: every write returns the whole resulting value, so the completed operations would
have the same results without it. This keeps the search small.
"""

from typing import Final

import msgspec

from simulations.operation_history import Ending, History, Record
from simulations.registers import Kind, Outcome, apply_operation

NAME: Final = "linearizability"
STEPS_MAX: Final = 2_000_000
"""Search steps per key. A history that needs more is reported as undecided, never as linearizable."""


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """The result for one key. On failure, `longest` is the longest valid order and `left` the remaining operations."""

    key: str
    is_linearizable: bool
    is_judged: bool = True
    longest: tuple[str, ...] = ()
    left: tuple[str, ...] = ()

    def __str__(self) -> str:
        if not self.is_judged:
            return f"{self.key}: too many orders to try"
        if self.is_linearizable:
            return f"{self.key}: linearizable"
        return (
            f"{self.key}: no order explains it. Fits: {'; '.join(self.longest[-4:])}. Not: {'; '.join(self.left[:4])}"
        )


def check_history(history: History) -> list[Verdict]:
    """Check every key and return the verdicts, sorted by key."""
    return [check_key(key, records) for key, records in sorted(history.by_key().items())]


def check_key(key: str, records: list[Record], steps_max: int = STEPS_MAX) -> Verdict:
    """Check whether some order of the operations on one register explains all responses."""
    return _Search(key, _relevant(records), steps_max).run()


def _relevant(records: list[Record]) -> list[Record]:
    """Drop failed operations, reads without a result, and writes that had no visible effect."""
    seen: set[str] = set()
    for record in records:
        if record.outcome is not None:
            seen.update(record.outcome.value.split())
        seen.update(record.operation.expected.split())
    kept = []
    for record in records:
        if record.ending is Ending.FAILED:
            continue
        if record.outcome is None and (record.operation.kind is Kind.READ or record.operation.word not in seen):
            continue
        kept.append(record)
    return kept


class _Node:
    """A call or a return in a doubly linked list ordered by time."""

    __slots__ = ("after", "before", "match", "number", "record")

    def __init__(self, record: Record | None, number: int) -> None:
        self.record = record
        self.number = number
        self.match: _Node | None = None  # for a call, its return
        self.before: _Node | None = None
        self.after: _Node | None = None


class _Search:
    """The search for one key. An operation is unlinked when it joins the order, and relinked on backtracking."""

    def __init__(self, key: str, records: list[Record], steps_max: int) -> None:
        self._key = key
        self._records = records
        self._steps_left = steps_max
        self._head = _Node(None, -1)
        self._build()

    def _build(self) -> None:
        moments: list[tuple[float, _Node]] = []
        for number, record in enumerate(self._records):
            call, end = _Node(record, number), _Node(None, number)
            call.match = end
            is_known = record.outcome is not None and record.returned is not None
            returned = float(record.returned or 0) if is_known else float("inf")
            moments += [(float(record.called), call), (returned, end)]
        last = self._head
        for _, node in sorted(moments, key=lambda moment: moment[0]):
            last.after, node.before = node, last
            last = node

    def run(self) -> Verdict:
        """Run the search over states of (operations ordered so far, value)."""
        value, taken = "", 0
        tried: set[tuple[int, str]] = {(0, "")}
        order: list[tuple[_Node, str]] = []
        longest: list[int] = []
        needed = sum(record.outcome is not None for record in self._records)
        known = 0
        node = self._head.after
        while node is not None and known < needed:
            self._steps_left -= 1
            if self._steps_left < 0:
                return Verdict(key=self._key, is_linearizable=False, is_judged=False)
            if node.record is not None:
                outcome = apply_operation(value, node.record.operation)
                after = (taken | 1 << node.number, outcome.value)
                if _explains(outcome, node.record.outcome) and after not in tried:
                    tried.add(after)
                    order.append((node, value))
                    taken, value = after
                    known += node.record.outcome is not None
                    self._lift(node)
                    if len(order) > len(longest):
                        longest = [one.number for one, _ in order]
                    node = self._head.after
                else:
                    node = node.after
                continue
            # Reached the return of an operation that is not ordered yet, so nothing later can come first. Backtrack.
            if not order:
                return self._refuted(longest)
            node, value = order.pop()
            taken &= ~(1 << node.number)
            known -= node.record is not None and node.record.outcome is not None
            self._put_back(node)
            node = node.after
        return Verdict(key=self._key, is_linearizable=True)

    def _refuted(self, longest: list[int]) -> Verdict:
        left = [number for number in range(len(self._records)) if number not in longest]
        return Verdict(
            key=self._key,
            is_linearizable=False,
            longest=tuple(str(self._records[number]) for number in longest),
            left=tuple(str(self._records[number]) for number in left),
        )

    @staticmethod
    def _lift(call: _Node) -> None:
        for node in (call, call.match):
            assert node is not None
            assert node.before is not None
            node.before.after = node.after
            if node.after is not None:
                node.after.before = node.before

    @staticmethod
    def _put_back(call: _Node) -> None:
        for node in (call.match, call):
            assert node is not None
            assert node.before is not None
            node.before.after = node
            if node.after is not None:
                node.after.before = node


def _explains(outcome: Outcome, told: Outcome | None) -> bool:
    """Return whether `outcome` matches what the client saw. An unknown result matches anything."""
    return told is None or outcome == told
