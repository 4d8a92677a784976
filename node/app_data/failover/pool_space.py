"""Decide when a pool grows, and when it counts as full. No I/O."""

from typing import Final, NamedTuple

MIB: Final = 2**20
FIRST_BYTES: Final = 2048 * MIB
SMALLEST_BYTES: Final = 256 * MIB
HEADROOM_BYTES: Final = 1536 * MIB
"""Space that btrfs has yet to assign to data or metadata. It handles a lack of the latter badly."""
HOST_RESERVE_BYTES: Final = 512 * MIB
"""What a pool file leaves of its disk."""
FULL_BYTES: Final = 128 * MIB
LOW_BYTES: Final = 1024 * MIB


class PoolSpace(NamedTuple):
    """The bytes of a pool. It can grow by `spare`."""

    size: int
    free: int
    unassigned: int
    spare: int

    @property
    def room(self) -> int:
        """How much more data it can take."""
        return max(0, self.free + self.spare - self._reserve)

    @property
    def is_full(self) -> bool:
        """Whether only its reserve is left."""
        return self.room == 0

    @property
    def is_low(self) -> bool:
        """Whether history has to give way, before the projects run out of space."""
        return self.room < min(LOW_BYTES, self.size // 4)

    @property
    def negligible_bytes(self) -> int:
        """A history of this size stays even then. It may be the way back from whatever has filled the pool."""
        return self._reserve

    @property
    def history_bytes(self) -> int:
        """What the history of one project may take by default."""
        return (self.size + self.spare) // 5

    @property
    def _reserve(self) -> int:
        return min(FULL_BYTES, self.size // 8)

    def growth(self) -> int:
        """Return by how much it should grow now."""
        lacking = max(HEADROOM_BYTES, self.size // 10) - self.unassigned
        return min(self.spare, lacking + HEADROOM_BYTES // 3) // MIB * MIB if lacking > 0 else 0


def spare_bytes(file_bytes: int, host_free_bytes: int, file_bytes_max: int) -> int:
    """Return by how much a pool file may grow."""
    spare = host_free_bytes - HOST_RESERVE_BYTES
    return max(0, min(spare, file_bytes_max - file_bytes) if file_bytes_max else spare) // MIB * MIB
