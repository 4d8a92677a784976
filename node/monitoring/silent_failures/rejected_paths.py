"""Find the paths that worked until their project was changed, and have only been rejected since. No I/O.

A client can add rejections, but it can neither take away the successes of others nor change the project.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from node.core.monitoring.traffic_report import Rejection
from node.monitoring.silent_failures.rhythm import Rhythm
from node.proxy.request_metrics import ServiceTraffic

REQUESTS_MIN: Final = 5
ROLLOUT_MS: Final = 300_000
"""Old replicas may still serve for this long after a change."""
ABANDONED_MS: Final = 1_800_000
"""A path that nobody has requested for this long harms nobody."""


@dataclass
class _Path:
    """One method and path. The fields that end in `_before` have the counters as of its last success."""

    accepted: int = 0
    rejected: int = 0
    rejected_before: int = 0
    responses_before: int = 0
    successes: Rhythm = field(default_factory=Rhythm)
    rejections: Rhythm = field(default_factory=Rhythm)
    """Those since the last success."""

    def is_suspect(self, now_ms: int) -> bool:
        """Return whether it used to succeed as a rule, and keeps being rejected."""
        has_worked = self.accepted >= max(REQUESTS_MIN, 2 * self.rejected_before)
        is_rejected = self.rejections.is_regular and self.rejected - self.rejected_before >= REQUESTS_MIN
        return has_worked and is_rejected and now_ms - self.rejections.beats_ms[-1] < ABANDONED_MS


class RejectedPaths:
    """Follows one service on this node. `changes_ms` returns the times at which its project was changed."""

    def __init__(self, changes_ms: Callable[[], Sequence[int]]) -> None:
        self._changes_ms = changes_ms
        self._paths: dict[str, _Path] = {}
        self.found: list[Rejection] = []

    def step(self, traffic: ServiceTraffic, now_ms: int) -> None:
        """Take the proxy's counters, every few seconds, and update `found`."""
        self._paths = {key: self._paths.get(key) or _Path() for key in traffic.accepted_paths}
        self.found = []
        for key, path in self._paths.items():
            rejected = traffic.rejected_paths.get(key, 0)
            if traffic.accepted_paths[key] != path.accepted:
                path.accepted = traffic.accepted_paths[key]
                path.rejected_before = rejected
                path.responses_before = traffic.responses
                path.successes = path.successes.with_beat(now_ms)
                path.rejections = Rhythm()
            elif rejected > path.rejected:
                path.rejections = path.rejections.with_beat(now_ms)
            path.rejected = rejected

            if path.is_suspect(now_ms) and self._broke_with_change(path):
                count = rejected - path.rejected_before
                share = count / max(count, traffic.responses - path.responses_before)
                at_s = (path.rejections.beats_ms[-1] - now_ms) // 1000
                self.found.append(Rejection(key.partition(" ")[2], traffic.rejection_statuses[key], share, at_s))

    def _broke_with_change(self, path: _Path) -> bool:
        # Only time with rejections counts, or a user who gives up on a password would raise the alert a little later.
        rejected_ms = path.rejections.beats_ms[-1]
        return any(path.successes.has_stopped(change_ms, ROLLOUT_MS, rejected_ms) for change_ms in self._changes_ms())
