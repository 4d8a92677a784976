"""API bodies for the projects whose volumes fail over."""

from collections.abc import Iterable
from typing import Final

import msgspec

from orca.model.failover.protection import GapKind, Protection
from orca.model.failover.reports import HoldDelay
from orca.model.failover.settings import DEFAULT_SNAPSHOT_EVERY_S
from orca.model.ids import NodeId, ProjectName, ServiceId
from orca.model.open_enum import OpenEnum
from orca.model.units import WallMs
from orca.model.wording import Condition, Remark

FAILOVER_SETTING: Final = "`x-orca: {failover: true}`"
HISTORY_SETTING: Final = "`x-orca: {history: true}`"
UNCONFIRMED_WRITES: Final = "unconfirmed writes (not followed by held output)"
WAIT_MINUTES: Final = 5
"""The time that an `OutputWaitView` covers."""


class FailoverState(OpenEnum):
    """Where the replication of a project's volumes stands. `Protection` says what the project would lose."""

    PROTECTED = "protected"
    """A standby would take over with all that was written to the volumes before a confirmed response."""
    PARTIAL = "partial"
    """The volumes in the pool are protected, but others cannot fail over."""
    UNPROTECTED = "unprotected"
    """The owner serves, but no standby could take over."""
    PREPARING = "preparing"
    """The volumes are on their way into the pool, or to their first standby."""
    SWITCHING = "switching"
    """Another node is taking over."""
    DOWN = "down"
    """The owner has failed and no standby can take over, or responses cannot be confirmed."""
    ENDING = "ending"
    """Failover is turned off, and the volumes are leaving the pool."""
    UNNEEDED = "unneeded"
    """The project has no volumes for a pool."""
    HISTORY = "history"
    """The project only keeps history, and has volumes in the pool."""

    @property
    def is_settled(self) -> bool:
        """Whether the project serves and nothing is in progress, so that its protection says the most."""
        return self in {FailoverState.PROTECTED, FailoverState.PARTIAL, FailoverState.UNPROTECTED}


class _View(msgspec.Struct, frozen=True, kw_only=True):
    """Response body. Unknown fields are ignored, so that newer nodes can add some."""


class FailoverStandbyView(_View, frozen=True, kw_only=True):
    """A standby. One that `is_following` gets each snapshot in seconds, or lacks all writes after `behind_since_ms`.

    One that `is_synchronous` confirms responses, and can be the target of a switchover. `fault` is empty, `full`,
    `damaged` or `unavailable`. `problem` explains it, or why the standby does not follow. `daily_write_bytes` is
    what its snapshots would write to its disk in a day, at the recent rate.
    """

    node: NodeId
    node_name: str
    is_alive: bool = False
    has_data: bool = False
    is_following: bool = False
    is_synchronous: bool = False
    behind_since_ms: WallMs | None = None
    fault: str = ""
    problem: str = ""
    daily_write_bytes: int = 0


class TakeoverView(_View, frozen=True, kw_only=True):
    """The last change of owner, away from the node named `source`. One that `is_planned` lost nothing.

    Otherwise writes that no response confirmed may be lost, from `data_at_ms` until the failure at `failed_at_ms`.
    If it `is_forced`, confirmed ones may be lost too.
    """

    at_ms: WallMs
    source: str
    is_planned: bool = False
    is_forced: bool = False
    data_at_ms: WallMs | None = None
    failed_at_ms: WallMs | None = None


class ExcludedVolume(_View, frozen=True, kw_only=True):
    """A volume that should fail over, and the reason why it cannot."""

    volume: str
    reason: str


class OutputWaitView(_View, frozen=True, kw_only=True):
    """How often and how long the output of a service has waited for a standby in the last five minutes, on all nodes.

    Output that waits together counts once. Output that followed no write on the owner does not wait, and is left out.
    `failures` are the waits that ended without a confirmation.
    """

    service: ServiceId
    count: int
    median_s: float
    longest_s: float
    failures: int = 0


class FailoverView(_View, frozen=True, kw_only=True):
    """A project that asks for failover, or still has `volumes` in the pool of its `owner`. `services` mount them.

    `problem` says why it does not serve or could not fail over, and what to do. `warnings` are lesser problems.
    `change` describes work in progress, and `failure` the last switchover or change of volumes if that failed.
    It is among the `warnings` for as long as it matters.
    `pending` are the volumes that have yet to enter the pool, and `successor` is the node that is meant to take over.
    One that `is_history_only` does not fail over, and depends on its owner as a plain volume does on its node.
    If volumes were removed, the history has them as of `deleted_at_ms`, and stays until `history_until_ms`.
    `restore` describes the project's running restore.

    Writes that no response waits for are sent every `snapshot_every_s`. `daily_write_bytes` is what snapshots would
    write to the owner's disk in a day, at the recent rate. `delay` says whether replication has recently slowed down or
    failed held responses. `delay_problem` explains that and what to do, unless `problem` has a worse reason. A delay is
    not among the `concerns`, because it does not reduce the protection. Nor does it that the project `is_wear_limited`,
    which slows its held writes, or that it `distrusts_patches` and takes a snapshot for each.

    `protection` is the verdict for users. It is None if nothing is meant to fail over.
    `condition` and `remarks` put all that into words, except in a list of volumes.

    `witness_names` are the nodes that stand in for a third server. Beside those, `alone_since_ms` is set while the
    writes since then are only on the owner. `waits` has the services whose output has recently waited.
    """

    project: ProjectName
    state: FailoverState
    owner: NodeId | None = None
    owner_name: str = ""
    has_owner_failed: bool = False
    epoch: int = 0
    standbys: tuple[FailoverStandbyView, ...] = ()
    volumes: tuple[str, ...] = ()
    pending: tuple[str, ...] = ()
    excluded: tuple[ExcludedVolume, ...] = ()
    services: tuple[ServiceId, ...] = ()
    can_fail_over: bool = False
    can_confirm: bool = True
    successor: NodeId | None = None
    change: str = ""
    problem: str = ""
    failure: str = ""
    warnings: tuple[str, ...] = ()
    takeover: TakeoverView | None = None
    is_history_only: bool = False
    deleted_at_ms: WallMs | None = None
    history_until_ms: WallMs | None = None
    restore: str = ""
    snapshot_every_s: float = DEFAULT_SNAPSHOT_EVERY_S
    daily_write_bytes: int = 0
    delay: HoldDelay = HoldDelay.NONE
    delay_problem: str = ""
    protection: Protection | None = None
    condition: Condition | None = None
    remarks: tuple[Remark, ...] = ()
    witness_names: tuple[str, ...] = ()
    alone_since_ms: WallMs | None = None
    is_wear_limited: bool = False
    distrusts_patches: bool = False
    waits: tuple[OutputWaitView, ...] = ()

    @property
    def members(self) -> tuple[NodeId, ...]:
        """The owner and the standbys."""
        return () if self.owner is None else (self.owner, *(standby.node for standby in self.standbys))

    @property
    def concerns(self) -> tuple[str, ...]:
        """Everything about its protection that needs attention, the most urgent first."""
        lack = "has no history" if self.is_history_only else "cannot fail over"
        excluded = (f"volume {one.volume} {lack}: {one.reason}" for one in self.excluded)
        return tuple(filter(None, (self.problem, *self.warnings, *excluded)))

    @property
    def notices(self) -> tuple[str, ...]:
        """The `concerns`, which raise an alert, followed by the other exceptions to its protection."""
        gaps = () if self.protection is None else self.protection.gaps
        # A gap without a fix of its own repeats a concern, or the `change` that is in progress.
        texts = (gap.text for gap in gaps if gap.fix)
        return (*self.concerns, *texts)

    @property
    def losses_of_a_move(self) -> tuple[str, ...]:
        """What even a planned move of its replicas would lose."""
        gaps = () if self.protection is None else self.protection.gaps
        left_behind = (gap for gap in gaps if gap.kind is GapKind.STRAY_DATA and not gap.is_kept_in_moves)
        return tuple(f"{self.project}: {gap.text}" for gap in left_behind)


def failing_over(views: Iterable[FailoverView]) -> tuple[FailoverView, ...]:
    """Return the views of the projects that a standby is meant to take over."""
    return tuple(view for view in views if not view.is_history_only)
