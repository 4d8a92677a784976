"""The increments that an owner keeps for its standbys' journals, and when it tries a patch. No I/O; also simulated."""

import math
from bisect import bisect_right
from collections.abc import Sequence
from typing import Final

from node.app_data.replication.messages import Increment
from orca.model.failover.reports import SnapshotId

JOURNAL_S: Final = 2.0
JOURNAL_BYTES: Final = 4 * 2**20
"""The age and the size of the increments at which a milestone replaces them.

Nobody has applied an increment yet, so this limits what a takeover has to replay, and what depends on that working.
"""
SKIPPED_ROUNDS_MAX: Final = 32


def following(increments: Sequence[Increment], position: SnapshotId) -> tuple[Increment, ...]:
    """Return those of the ascending `increments` that are later than `position`."""
    return tuple(increments[bisect_right(increments, position, key=lambda increment: increment.snapshot) :])


class Increments:
    """The increments from the milestone to the latest round. A snapshot's increment replaces the patches before it."""

    def __init__(self) -> None:
        self.kept: list[Increment] = []
        self.due_at = math.inf
        """When a milestone should replace them."""
        self._size_bytes = 0
        """That of the replaced patches too, which the journals still have."""

    def has_room_for(self, increment: Increment) -> bool:
        """Return whether the journals stay within their limit."""
        return self._size_bytes + len(increment.stream) <= JOURNAL_BYTES

    def add(self, increment: Increment, now: float) -> None:
        """Add the increment of a round that began at `now`."""
        if not increment.snapshot.is_patch:
            self.kept = [earlier for earlier in self.kept if not earlier.snapshot.is_patch]
        self.due_at = min(self.due_at, now + JOURNAL_S) if self.has_room_for(increment) else -math.inf
        self.kept.append(increment)
        self._size_bytes += len(increment.stream)


class PatchAttempts:
    """Tries patches less often while they fail, as for an app that never rests. Each attempt costs a commit."""

    def __init__(self) -> None:
        self._pause_rounds = 0
        self._rounds_to_skip = 0

    def is_due(self) -> bool:
        """Return whether to try one in this round."""
        return not self._rounds_to_skip

    def on_change_found(self, *, was_tried: bool, is_patch: bool) -> None:
        """Record how a round has described a change."""
        if is_patch:
            self._pause_rounds //= 2
        elif was_tried:
            self._rounds_to_skip = self._pause_rounds
            self._pause_rounds = min(2 * self._pause_rounds + 1, SKIPPED_ROUNDS_MAX)
        else:
            self._rounds_to_skip = max(0, self._rounds_to_skip - 1)
