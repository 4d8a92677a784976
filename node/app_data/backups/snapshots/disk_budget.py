"""The disk space that the copies of one snapshot may take."""

from dataclasses import dataclass


@dataclass
class DiskBudget:
    """`reserved_bytes` of what is left are kept for the files that change."""

    left_bytes: int
    reserved_bytes: int = 0

    def take(self, size_bytes: int, *, is_urgent: bool = True) -> bool:
        """Claim space, and return whether there was enough."""
        if size_bytes > self.left_bytes - (0 if is_urgent else self.reserved_bytes):
            return False
        self.left_bytes -= size_bytes
        return True
