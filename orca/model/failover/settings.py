"""The settings of a project's history and failover, and the hold that they put on its routes."""

from typing import Final

import msgspec

from orca.model.ids import ProjectName
from orca.model.postgres import Priority

HELD_METHODS: Final = ("POST", "PUT", "PATCH", "DELETE")
"""The common modifying methods. A route that lists these holds every other method too."""
DEFAULT_SNAPSHOT_EVERY_S: Final = 2.0


class HistorySpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Keeps earlier snapshots for `keep_s`, in about `bytes_max` on each node. 0 bytes means a fifth of its pool."""

    keep_s: float = 86_400.0
    bytes_max: int = 0


class FailoverSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Keeps the project's volumes on `standbys` more nodes, one of which takes over if their owner fails.

    A held response fails once no standby has received anything for `hold_timeout_s`. Writes that no response waits for
    are sent every `snapshot_every_s`. A standby that is unreachable for `rebuild_after_s` is
    rebuilt elsewhere, and the contents of each are compared with the owner's every `verify_every_s`.
    With 0 `standbys`, the project only keeps its `history`, and has a standby only while it moves to that node.
    `is_strict` means that the user asked for durability, which then also holds beside a witness.
    Files below the `disposable` paths of a container are not reported as data outside its volumes.
    """

    standbys: int = 2
    prefer: Priority = Priority.DURABILITY
    hold_timeout_s: float = 30.0
    rebuild_after_s: float = 300.0
    verify_every_s: float = 86_400.0
    history: HistorySpec = HistorySpec()
    snapshot_every_s: float = DEFAULT_SNAPSHOT_EVERY_S
    is_strict: bool = False
    disposable: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        # msgspec omits only the default object itself. An equal value from a file or a request would be encoded, and
        # a node of schema 4 would stop at that log entry.
        if self.snapshot_every_s == DEFAULT_SNAPSHOT_EVERY_S:
            msgspec.structs.force_setattr(self, "snapshot_every_s", DEFAULT_SNAPSHOT_EVERY_S)

    @property
    def fails_over(self) -> bool:
        """Whether responses are held, and a standby takes over by itself."""
        return self.standbys > 0

    @property
    def needs_standby(self) -> bool:
        """Whether writes are not confirmed while no standby follows, unless a witness changes the default."""
        return self.fails_over and self.prefer is Priority.DURABILITY

    @property
    def key(self) -> str:
        """The setting of a file that turns it on."""
        return "failover" if self.fails_over else "history"


class WriteHold(msgspec.Struct, frozen=True, kw_only=True):
    """The ownership under which a request began. No other may confirm its writes."""

    project: ProjectName
    group: str
    epoch: int
    timeout_s: float
    service: str = ""
    """Whose output waits, if that is known. It serves only the report of waiting times."""
    is_read: bool = False
    """Whether it is the response to a read on a route, which does not wait while the group `has_no_standby`."""
