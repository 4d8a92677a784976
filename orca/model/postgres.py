"""Replicated Postgres: its settings, what each member reports, and how the API shows it."""

import enum

import msgspec

from orca.model.ids import NodeId, RequestId
from orca.model.units import WallMs


class Priority(enum.Enum):
    """What a primary without a standby does: make writes wait, or acknowledge them alone."""

    DURABILITY = "durability"
    AVAILABILITY = "availability"


class PostgresSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Runs `standbys` more servers on other nodes. One that is unreachable for `rebuild_after_s` is rebuilt.

    `is_strict` means that the user asked for durability, which then also holds beside a witness.
    """

    standbys: int = 2
    prefer: Priority = Priority.DURABILITY
    rebuild_after_s: float = 300.0
    is_strict: bool = False


class PostgresRole(enum.Enum):
    """What a member's server is doing. Only a primary and a standby respond to queries."""

    UNKNOWN = "unknown"
    STOPPED = "stopped"
    COPYING = "copying"
    STARTING = "starting"
    STANDBY = "standby"
    PRIMARY = "primary"


class WalPosition(msgspec.Struct, frozen=True, order=True, array_like=True):
    """The end of a server's write-ahead log."""

    timeline: int
    lsn: int


class MemberFault(enum.Enum):
    """What is wrong with a server that runs. `UNSEEN` means that Orca cannot tell whether it works."""

    NONE = "none"
    UNSEEN = "unseen"
    DISK_FULL = "disk-full"
    FAILED = "failed"


class PrimaryState(enum.Enum):
    """What a standby finds when it is a client of the primary. `STUCK`: it connects, but nothing is committed."""

    UNKNOWN = "unknown"
    WORKS = "works"
    UNREACHABLE = "unreachable"
    STUCK = "stuck"


class PostgresReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The state of a member after it stored `version` of `group`. It never acts on an earlier version again."""

    group: str
    version: int = 0
    role: PostgresRole = PostgresRole.UNKNOWN
    copy: str = ""
    """Identifies its data. Every new or rewound copy gets another; empty without usable data."""
    major: int = 0
    timeline: int = 0
    is_streaming: bool = False
    final: WalPosition | None = None
    """Set during an election, once it can receive no more WAL."""
    lags: dict[str, int] = {}
    """From the primary: the bytes that each streaming copy has yet to flush."""
    is_confirmed: bool = False
    """From the primary: only the synchronous copies can acknowledge, and one of them has all earlier commits."""
    problem: str = ""
    is_refused: bool = False
    """The problem is one that only another revision solves."""
    fault: MemberFault = MemberFault.NONE
    has_reserve: bool = False
    """From a member whose disk is full: it holds enough space to follow a new primary."""
    primary: PrimaryState = PrimaryState.UNKNOWN
    position: WalPosition | None = None
    """From a standby that gets no WAL: a primary that starts with less has been rolled back."""
    lacks_standbys: bool = False
    """From a stopped primary: no standby has reported a position, so it starts only once they are given up."""
    configuration: str = ""
    """A digest of its configuration files."""
    unreplicated: tuple[str, ...] = ()
    """From the primary: what it has that no standby gets, such as `unlogged tables`."""
    is_starved: bool = False
    """From a standby: the primary responds to it, but has sent no WAL for a long time."""


class PostgresMemberView(msgspec.Struct, frozen=True, kw_only=True):
    """A server of a replicated database. `lag_bytes` is set while the primary streams to it."""

    slot: int
    node: NodeId
    node_name: str
    role: PostgresRole
    is_synchronous: bool = False
    lag_bytes: int | None = None
    problem: str = ""
    is_streaming: bool = False
    """According to the standby itself."""


class PostgresView(msgspec.Struct, frozen=True, kw_only=True):
    """A replicated database. `problem` says why it does not accept writes or cannot fail over.

    `unreplicated` names what a change of primary would lose. Beside a witness, `alone_since_ms` is set while the
    commits since then are only on the primary.
    """

    primary: NodeId
    epoch: int
    members: tuple[PostgresMemberView, ...]
    accepts_writes: bool
    can_fail_over: bool
    problem: str = ""
    unreplicated: tuple[str, ...] = ()
    alone_since_ms: WallMs | None = None


class SwitchoverRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Makes the standby on node `to`, or any, take over. With `accept_loss`, even if it may lack writes."""

    to: str | None = None
    accept_loss: bool = False
    request_id: RequestId | None = None


class ProjectSwitchoverRequest(SwitchoverRequest, frozen=True, kw_only=True):
    """Makes a standby the owner of a project. `plan` is the digest of the plan that was confirmed, if any."""

    plan: str = ""


class SwitchoverReply(msgspec.Struct, frozen=True, kw_only=True):
    """The node that is to become the primary, or a project's owner. `is_forced` means that writes may be lost.

    For a project, responses show the request from `state_revision` on.
    """

    node: NodeId
    node_name: str
    is_forced: bool
    state_revision: int = 0


def describe_major_change(present: int, wanted: int) -> str:
    """Explain why a replicated database cannot change its major version in place, and what to do."""
    return (
        f"the data is of Postgres {present}, but the image runs {wanted}, which can neither open nor replicate it. "
        f"Keep {present}; deploy {wanted} as a new service with a new volume, stop the clients, copy the data with "
        "`pg_dumpall` and `psql`, and point the clients at the new service"
    )
