"""Rules for API access over loopback without a token. No I/O."""

import enum
from collections.abc import Sequence

import msgspec

from orca.config import NodeConfig


class LoopbackTrust(enum.Enum):
    """The loopback clients that are admins without a token."""

    NOBODY = "nobody"
    ADMINS = "admins"
    EVERYONE = "everyone"


class ProcessKind(enum.Enum):
    """The role of a process. Only `ORDINARY` ones act for their own user. The value appears in denials."""

    ORDINARY = "an ordinary process"
    CONTAINER = "a container"
    NODE = "an Orca node on behalf of a service"
    ENGINE = "a container engine"


class Exposure(msgspec.Struct, frozen=True, kw_only=True):
    """The TCP sockets through which others can talk to a process.

    It listens on `network_port` for other hosts, has a client on `client_port` right now, and is connected to another
    host at `remote_peer`. `listens` includes listeners on loopback.
    """

    listens: bool = False
    network_port: int | None = None
    client_port: int | None = None
    remote_peer: str = ""


class Process(msgspec.Struct, frozen=True, kw_only=True):
    """A local process with its real user ID and its real and supplementary group IDs.

    `exposure` is None if the node may not inspect its sockets.
    """

    uid: int
    groups: frozenset[int] = frozenset()
    kind: ProcessKind = ProcessKind.ORDINARY
    name: str = ""
    exposure: Exposure | None = None


class LocalClient(msgspec.Struct, frozen=True, kw_only=True):
    """The decision for one connection. `user` is empty if unknown; `denial` is empty for an admin.

    A client that `is_relay` may send the requests of others, so it needs a token in every mode. A decision that
    `is_provisional` holds for one request. `program` describes an admitted client, and `doubt` says why it might be a
    relay after all.
    """

    user: str
    denial: str
    is_relay: bool = False
    is_provisional: bool = False
    program: str = ""
    doubt: str = ""


UNIDENTIFIED = LocalClient(user="", denial="the local process that opened this connection could not be identified")
ABANDONED = LocalClient(user="", denial="a program that serves others has sent the request and hung up", is_relay=True)
RELAYED = LocalClient(user="", denial="the connection is forwarded by `orca web`", is_relay=True)


def loopback_trust(config: NodeConfig, *, cluster_identifies_users: bool) -> LoopbackTrust:
    """Return a node's mode. Its configuration takes precedence over the default of its cluster."""
    if not config.trusts_loopback:
        return LoopbackTrust.NOBODY
    is_default = cluster_identifies_users and config.api.trust_loopback is None
    return LoopbackTrust.ADMINS if is_default or config.api.identifies_local_users else LoopbackTrust.EVERYONE


def infer_process(uid: int, candidates: Sequence[Process]) -> Process | None:
    """Return a stand-in for the holder of a socket of `uid`, given all the processes that might hold it.

    An unprivileged node cannot see the descriptors of other users' processes, so it assumes the worst candidate. A
    container counts whatever its user is, because it may have changed users since it connected. An engine counts only
    if it is alone: without a service manager it shares its cgroup with every shell.
    """
    if any(one.kind is ProcessKind.CONTAINER for one in candidates):
        return Process(uid=uid, kind=ProcessKind.CONTAINER)
    kinds = {one.kind for one in candidates if one.uid == uid}
    order = (ProcessKind.NODE, ProcessKind.ORDINARY, ProcessKind.ENGINE)
    return next((Process(uid=uid, kind=kind) for kind in order if kind in kinds), None)


def decide(user: str, uid: int, process: Process | None, *, is_admin_user: bool, admin_gid: int | None) -> LocalClient:
    """Decide on a socket of `uid` that `process` holds.

    `is_admin_user` is true for root, the node's owner and those that the user database lists in the admin group.
    """
    if not is_admin_user and (process is None or admin_gid not in process.groups):
        return LocalClient(user=user, denial=f"user {user} is not an admin of this node")
    if process is None or process.uid != uid:  # such as a set-user-ID program
        return LocalClient(user=user, denial=UNIDENTIFIED.denial)
    if process.kind is not ProcessKind.ORDINARY:
        return LocalClient(user=user, denial=f"the connection comes from {process.kind.value}")
    return admit_unless_relay(user, process)


def admit_unless_relay(user: str, process: Process) -> LocalClient:
    """Decide on a process whose user is an admin: it must not be able to speak for others."""
    exposure = process.exposure
    if exposure is None:
        return LocalClient(user=user, denial="", program=f"a program of {user}", doubt="cannot be inspected")

    # A listener on the network counts even without a client. A visitor could send a command and hang up at once.
    port = exposure.network_port or exposure.client_port
    if port is not None:
        denial = f"the connection comes from {process.name!r}, which serves others on port {port} and may be a proxy"
        return LocalClient(user=user, denial=denial, is_relay=True, is_provisional=exposure.network_port is None)
    if process.name == "ssh":  # it connects to a local port only for `-R`
        return LocalClient(user=user, denial="the connection is forwarded by SSH", is_relay=True)

    program = f"{process.name!r} of {user}"
    doubt = f"was connected to {exposure.remote_peer}" if exposure.remote_peer else ""

    # A proxy may open a connection for a health check, and use it for a visitor later.
    return LocalClient(user=user, denial="", is_provisional=exposure.listens, program=program, doubt=doubt)
