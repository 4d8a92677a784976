"""Limit the rate at which each service's lines are archived. No I/O."""

from typing import Final

from orca.model.ids import ServiceId

BURST_S: Final = 60.0
LINE_BYTES: Final = 250
"""Longer lines count as several."""
FULL_RATE_SERVICES_MAX: Final = 3
"""More flooding services than this share their rates, which bounds the work of the node."""


class FloodLimit:
    """A leaky bucket for each service. It holds `BURST_S` seconds of lines."""

    def __init__(self, lines_per_s: float) -> None:
        self._rate = lines_per_s
        self._levels: dict[ServiceId, float] = {}
        self._at = 0.0

    def allowance(self, service: ServiceId, now: float) -> int:
        """Return the number of lines that `service` may add now."""
        capacity = self._rate * BURST_S
        flooding = sum(level > capacity / 2 for level in self._levels.values())
        leaked = (now - self._at) * self._rate / max(1, flooding / FULL_RATE_SERVICES_MAX)
        self._levels = {name: level - leaked for name, level in self._levels.items() if level > leaked}
        self._at = now
        return max(0, int(capacity - self._levels.get(service, 0)))

    def charge(self, service: ServiceId, lines: int, text_bytes: int) -> None:
        """Count lines that were added within the allowance."""
        level = self._levels.get(service, 0) + max(lines, text_bytes / LINE_BYTES)
        self._levels[service] = min(level, 2 * self._rate * BURST_S)
