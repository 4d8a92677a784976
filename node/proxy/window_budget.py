"""The memory that one process of the proxy may lend to HTTP/2 uploads; see `http2.wide_windows`."""

from dataclasses import dataclass
from typing import Final

BUDGET_BYTES: Final = 128 * 2**20


@dataclass
class WindowBudget:
    """What all connections share."""

    free_bytes: int = BUDGET_BYTES
