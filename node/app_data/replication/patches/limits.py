"""What a patch may cost, and the error for a change that it cannot describe. No I/O."""

from typing import Final

DATA_BYTES_MAX: Final = 2**20
"""Beyond this, the data takes longer than a snapshot would."""
ITEMS_MAX: Final = 10_000
"""How many items of the trees one patch may read, which takes about as long as a snapshot."""
PATH_BYTES_MAX: Final = 4000


class NeedsSnapshotError(Exception):
    """No patch describes the change. The message says why."""


class Budget:
    """What is left of one limit while a patch is made."""

    def __init__(self, amount: int, subject: str) -> None:
        self.remaining = amount
        self._subject = subject

    def spend(self, amount: int) -> None:
        """Use some of it. Raises NeedsSnapshotError if there is not enough."""
        self.remaining -= amount
        if self.remaining < 0:
            raise NeedsSnapshotError(f"the change has too much {self._subject}")
