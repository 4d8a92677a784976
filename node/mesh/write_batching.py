"""Adaptive size of the batches that are encrypted and written together. No I/O."""

from typing import Final

BATCH_BYTES_MAX: Final = 256 * 1024
"""One loop iteration costs as much as encrypting 64 KiB, so large batches are cheaper."""
BATCH_BYTES_MIN: Final = 32 * 1024
QUICK_S: Final = 0.004
SLOW_S: Final = 0.008


class BatchSizer:
    """Finds the largest batch that the link sends in a few milliseconds, which bounds the delay of urgent data.

    A fixed size would either delay Raft messages by 20 ms at 100 Mbit/s or underuse a fast link.
    """

    def __init__(self) -> None:
        self.batch_bytes = BATCH_BYTES_MAX // 2

    def record(self, size: int, seconds: float) -> None:
        """Record that the socket became writable `seconds` after a write of `size` bytes."""
        if seconds > SLOW_S:
            self.batch_bytes = max(BATCH_BYTES_MIN, self.batch_bytes // 2)
        elif seconds < QUICK_S and size >= self.batch_bytes:
            self.batch_bytes = min(BATCH_BYTES_MAX, self.batch_bytes * 2)
