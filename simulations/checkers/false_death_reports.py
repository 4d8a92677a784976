"""Check that live members are not declared dead."""

from typing import Any

from gossip.swim import ChangeKind, MemberChanged
from simulations.checkers.failure_detection import detection_bound_s
from simulations.checkers.gossip_base import GroupChecker
from simulations.gossip_cluster.group import Group
from simulations.gossip_cluster.member import Member


class Accuracy(GroupChecker):
    """Counts live members that were declared dead.

    `false_positives` counts all cases. `healthy` counts those in which both members were healthy (the Lifeguard paper's
    FP-), meaning fault-free for longer than the detection bound. With `is_strict`, any of those is a violation.
    """

    name = "accuracy"

    def __init__(self, group: Group, *, is_strict: bool) -> None:
        super().__init__(group)
        self.false_positives = 0
        self.healthy = 0
        self.member_hours = 0.0
        self._is_strict = is_strict

    def on_event(self, member: Member, news: Any) -> None:
        """Count a false positive if the member declared dead is still running."""
        if not isinstance(news, MemberChanged) or news.kind is not ChangeKind.FAILED:
            return
        subject = self.group.members[news.member.node]
        if not subject.is_up or subject.is_leaving:
            return
        self.false_positives += 1
        self.group.world.note(f"{member.node} buries {subject.node}, which lives")
        recent_s = detection_bound_s(self.group.config.swim, len(self.group.members))
        if member.is_healthy(recent_s) and subject.is_healthy(recent_s):
            self.healthy += 1
            if self._is_strict:
                self.fail(f"{member.node} declared {subject.node} dead; both were up and in full health")

    def on_tick(self) -> None:
        """Add one second of uptime for each running member."""
        self.member_hours += len(self.group.up()) / 3600
