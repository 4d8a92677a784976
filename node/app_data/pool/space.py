"""Decide when a pool grows or shrinks, and when it counts as full. No I/O.

An app can reserve only what is free inside the pool, and every block of a pool's file must be allocated: btrfs turns
read-only if a write to it fails. So the file takes space ahead of need, and returns it when the host runs short.
"""

from typing import Final, NamedTuple

MIB: Final = 2**20
FIRST_BYTES: Final = 2048 * MIB
SMALLEST_BYTES: Final = 256 * MIB
HEADROOM_BYTES: Final = 1536 * MIB
"""Space that btrfs has yet to assign to data or metadata. It handles a lack of the latter badly."""
ADVANCE_BYTES_MAX: Final = 16 * 1024 * MIB
"""The most that a pool takes ahead of need, unless it is configured to take more."""
HOST_SHARE: Final = 0.15
"""The part of its disk that is never taken ahead of need. With less, the alert about that disk would not clear."""
HOST_RESERVE_BYTES: Final = 512 * MIB
"""What a pool file leaves of its disk."""
FULL_BYTES: Final = 128 * MIB
LOW_BYTES: Final = 1024 * MIB


class PoolSpace(NamedTuple):
    """The bytes of a pool. btrfs has yet to give the `unassigned` ones to data or metadata. It can grow by `spare`."""

    size: int
    free: int
    unassigned: int
    spare: int

    @property
    def used(self) -> int:
        """What its data, snapshots and metadata take."""
        return self.size - self.free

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
        """The size of a history that stays even if space is low. It may be the way back from what filled the pool."""
        return self._reserve

    @property
    def history_bytes(self) -> int:
        """What the history of one project may take by default."""
        return (self.size + self.spare) // 5

    @property
    def preview_bytes(self) -> int:
        """By how much the volumes of one preview may grow by default."""
        return (self.size + self.spare) // 5

    @property
    def preview_room(self) -> int:
        """What all previews together may write now. The rest is for the other projects, and for their history."""
        return max(0, self.free - min(HEADROOM_BYTES, self.size // 2))

    @property
    def _reserve(self) -> int:
        return min(FULL_BYTES, self.size // 8)


class HostDisk(NamedTuple):
    """The bytes of the file system that has a pool's file. If it `allocates_cheaply`, that writes no data."""

    size: int
    free: int
    allocates_cheaply: bool

    @property
    def surplus(self) -> int:
        """What is free beyond the host's own share. It is negative if the host is short of space."""
        return self.free - int(self.size * HOST_SHARE)

    def advance_bytes(self, unassigned: int) -> int:
        """Return how much a pool that has `unassigned` bytes should have ahead of need: half of all that is free."""
        if not self.allocates_cheaply:
            return 0
        half_of_free = (unassigned + self.free) // 2
        return max(0, min(ADVANCE_BYTES_MAX, half_of_free, unassigned + self.surplus))


def size_change(space: PoolSpace, disk: HostDisk, free_bytes_min: int) -> int:
    """Return by how much a pool's file should grow now; negative if it should shrink."""
    needed = max(HEADROOM_BYTES, space.size // 10, free_bytes_min)
    advance = disk.advance_bytes(space.unassigned)
    # The margins keep it from being resized for every write.
    margin = HEADROOM_BYTES // 3
    change = max(needed + margin, advance) - space.unassigned

    if space.unassigned < max(needed, advance * 3 // 4):
        return _whole_mib(min(space.spare, change))
    if disk.surplus < 0 and change <= -margin:
        return -_whole_mib(min(-change, ADVANCE_BYTES_MAX))
    return 0


def spare_bytes(file_bytes: int, host_free_bytes: int, file_bytes_max: int) -> int:
    """Return by how much a pool file may grow. A `file_bytes_max` of 0 means no limit."""
    spare = host_free_bytes - HOST_RESERVE_BYTES
    if file_bytes_max:
        spare = min(spare, file_bytes_max - file_bytes)
    return _whole_mib(max(0, spare))


def _whole_mib(size_bytes: int) -> int:
    return size_bytes // MIB * MIB
