"""Cached state of this node's containers, updated by engine events. Never blocks."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import trio

from node.runtime.interface import Workload
from node.runtime.network_attachment_types import Attachment
from orca.model.ids import AllocationId


@dataclass(eq=False)
class Record:
    """The cached state of one container.

    `workload` is kept until the first successful start, to recreate the container if the engine has no init binary.
    `is_ending` means that Orca is stopping it. `addresses` holds its known addresses. `changed` is set on the next
    event. `is_displaced` means that it is stopping because it has lost a shared namespace. `leased` are the networks
    in which its next start is known to use a leased address. Until `fresh_until`, its first start needs no checks.
    """

    allocation: AllocationId
    container: str
    networks: tuple[str, ...]
    labels: Mapping[str, str] = field(default_factory=dict)
    name: str = ""
    """Its name, if it has been listed or renamed."""
    is_displaced: bool = False
    is_running: bool = False
    is_removed: bool = False
    is_ending: bool = False
    is_oom_killed: bool = False
    stop_signal: int | None = None
    """The signal that `docker stop` sends, once the container has been inspected."""
    is_stopped_by_docker: bool = False
    """Whether someone else has had Docker send that signal to its last run, since the node last connected to Docker."""
    oom_report_at: float = -math.inf
    """When the last OOM kill of this run is, or was, reported as that of a child process."""
    workload: Workload | None = None
    addresses: Mapping[str, Attachment] = field(default_factory=dict)
    leased: frozenset[str] = frozenset()
    fresh_until: float = -math.inf
    layer: Path | None = None
    """Its writable layer, once that has been found."""
    changed: trio.Event = field(default_factory=trio.Event)

    @property
    def is_fresh(self) -> bool:
        """Whether it was created moments ago, and no start has been attempted."""
        return not self.is_removed and trio.current_time() < self.fresh_until

    def notify(self) -> None:
        """Wake the tasks waiting for a change."""
        self.changed.set()
        self.changed = trio.Event()
