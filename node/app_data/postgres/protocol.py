"""The requests to a member's supervisor, and what the daemon observes in its container. No I/O.

Containers outlive upgrades of the daemon, so the supervisor's actions and fields may be added but never changed.
"""

import enum

import msgspec

from orca.model.postgres import WalPosition


class Action(enum.Enum):
    """What the supervisor does before it responds. All but `OBSERVE`, `STOP` and `KILL` store the request's version.

    For `PROMOTE` and `CHECKPOINT` it only configures the server; the daemon then sends the statement.
    """

    OBSERVE = "observe"
    CONFIGURE = "configure"
    ADOPT = "adopt"
    START = "start"
    PROMOTE = "promote"
    CHECKPOINT = "checkpoint"
    STOP = "stop"
    KILL = "kill"
    CLONE = "clone"
    REWIND = "rewind"


class Chore(enum.Enum):
    """Work that the daemon does in the background, beside the supervisor."""

    PROBE_PRIMARY = "probe-primary"
    RECONNECT = "reconnect"
    VERIFY_WAL = "verify-wal"
    REPAIR_ROLE = "repair-role"
    DROP_SLOTS = "drop-slots"
    COPY_CONFIGURATION = "copy-configuration"
    RESERVE_SPACE = "reserve-space"
    RELEASE_SPACE = "release-space"
    OWN_DIRECTORY = "own-directory"


class Contact(enum.Enum):
    """The result of connecting as a new client. A server that `REJECTS` Orca may well serve its owner."""

    DOWN = "down"
    PENDING = "pending"
    REJECTS = "rejects"
    RESPONDS = "responds"


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """A server's part in replication. `names` are the standbys to wait for; a standby streams from `upstream`."""

    is_primary: bool = False
    epoch: int = 0
    names: tuple[str, ...] = ()
    upstream: str = ""


class Request(msgspec.Struct, frozen=True):
    """`timeline` is the primary's, if the member's data is known to be part of that history."""

    action: Action
    version: int = 0
    settings: Settings = Settings()
    timeline: int = 0


class Sender(msgspec.Struct, frozen=True, array_like=True):
    """A connected standby, as the primary sees it."""

    name: str
    is_streaming: bool
    is_counted: bool
    flushed: int


class Server(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a server that responds. `is_idle`: it has replayed all its WAL, and has no receiver."""

    in_recovery: bool
    is_streaming: bool = False
    is_idle: bool = False
    is_paused: bool = False
    has_upstream: bool = False
    names: str = ""
    senders: tuple[Sender, ...] = ()
    receiver_pid: int = 0
    slots: int = 0
    is_role_broken: bool = False
    """Only another superuser could log in."""
    databases: tuple[str, ...] = ()
    superusers: tuple[str, ...] = ()


class Files(msgspec.Struct, frozen=True, kw_only=True):
    """The data directory, inspected after the supervisor stored `version`. `configuration` is a digest."""

    version: int
    free_bytes: int
    configuration: str = ""
    is_writable: bool = True
    has_reserve: bool = False
    has_unlogged_tables: bool = False


class PrimaryProbe(msgspec.Struct, frozen=True):
    """The result of a standby's attempt to commit on the primary."""

    started_at: float
    contact: Contact


class Observation(msgspec.Struct, frozen=True, kw_only=True):
    """A supervisor's response, and from `contact` on, what the daemon found itself.

    `copy`, `version` and `timeline` are stored with the data. `running` is what started the supervisor's process.
    """

    running: Action | None = None
    is_stopping: bool = False
    is_standby_data: bool = False
    has_raised_limits: bool = False
    copy: str = ""
    version: int = 0
    timeline: int = 0
    major: int = 0
    data_major: int = 0
    settings: Settings = Settings()
    failure: str = ""
    refusal: str = ""
    contact: Contact = Contact.DOWN
    """A primary that responds has also committed, unless it did so a moment ago."""
    error: str = ""
    server: Server | None = None
    position: WalPosition | None = None
    progress: str = ""
    """The WAL file that a starting server replays."""
    idle_rounds: int = 0
    """How many other programs have run in the container, one a second at most, while `contact` is pending."""
    is_checkpointing: bool = False
    files: Files | None = None
    is_disk_slow: bool = False
    primary_probe: PrimaryProbe | None = None
    """The latest of those that have ended."""
    verified_wal: tuple[WalPosition, bool] | None = None
    """A position, and whether the WAL of the stopped server goes on to it."""


def standby_name(epoch: int, copy: str) -> str:
    """Return the `application_name` of a standby. One with orders from another epoch never counts."""
    return f"orca_{epoch}_{copy}"


def names_setting(names: tuple[str, ...]) -> str:
    """Return the value of `synchronous_standby_names`."""
    return f"ANY 1 ({','.join(names)})" if names else ""


def encode_request(request: Request) -> str:
    """Encode a request."""
    settings = request.settings
    fields = (request.action.value, request.version, request.timeline, int(settings.is_primary), settings.epoch)
    return "|".join((*map(str, fields), ",".join(settings.names), settings.upstream))


def decode_observation(line: str) -> Observation:
    """Decode a response. Raises ValueError."""
    try:
        return msgspec.json.decode(line, type=Observation, strict=False)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise ValueError(f"invalid response from the supervisor: {error}") from error
