"""The real clock and ID source. Only the agent creates them."""

import base64
import os
import time
from pathlib import Path

from orca.model.units import Instant, WallMs


class SystemClock:
    """The host's clocks."""

    def now(self) -> Instant:
        """Return monotonic seconds."""
        return Instant(time.monotonic())

    def wall(self) -> WallMs:
        """Return Unix time in milliseconds."""
        return WallMs(time.time_ns() // 1_000_000)

    def boot_ms(self) -> int:
        """Return the milliseconds since boot."""
        return round(boot_clock() * 1000)

    def boot_id(self) -> str:
        """Return a value that changes with every boot."""
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


class SystemIds:
    """Random IDs from the kernel."""

    def fresh(self) -> str:
        """Return 12 lower-case base32 characters (60 random bits)."""
        return base64.b32encode(os.urandom(8))[:12].decode().lower()


def boot_clock() -> Instant:
    """Return the seconds since boot, including time suspended, because leases expire during a suspend."""
    return Instant(time.clock_gettime(time.CLOCK_BOOTTIME))
