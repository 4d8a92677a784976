"""Check that after healing, all members agree on liveness, tags and facts."""

from typing import Final

from simulations.checkers.gossip_base import GroupChecker

HEALED_WITHIN_S: Final = 60.0
"""Time allowed after healing, however long the faults lasted."""


class Convergence(GroupChecker):
    """A convergence check that the scenario runs after healing."""

    name = "convergence"

    def require(self, what: str, within_s: float = HEALED_WITHIN_S) -> bool:
        """Run until all members agree. On timeout, report a violation and return False."""
        began = self.group.world.now
        while self.group.disagreement():
            if self.group.world.now - began >= within_s:
                self.fail(f"{within_s:g} s after {what}: {self.group.disagreement()}")
                return False
            self.group.run(0.5)
        return True
