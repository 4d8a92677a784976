"""The one answer to what a project would lose with any one server. Every command and the dashboard show this value."""

from collections.abc import Iterable
from typing import Final

import msgspec

from orca.model.open_enum import OpenEnum


class ProtectionLevel(OpenEnum):
    """Writes that nothing outside the project was told about can be lost at every level."""

    PROTECTED = "protected"
    """A takeover can happen, and all that the app wrote to its volumes before any output would survive it."""
    PARTIAL = "partial"
    """A takeover can happen, but some acknowledged writes, volumes or addresses would not survive it."""
    UNPROTECTED = "unprotected"
    """No takeover can happen."""


class GapKind(OpenEnum):
    """The cause of an exception to the protection."""

    STANDBY = "standby"
    QUORUM = "quorum"
    PLACEMENT = "placement"
    """A service that mounts the volumes could not be placed after a takeover."""
    VOLUME = "volume"
    HOST_TIE = "host-tie"
    """A service can run on only one node."""
    UDP = "udp"
    """Only nodes before 0.7.0 report it."""
    HOST_NETWORK = "host-network"
    PORT = "port"
    ROUTE = "route"
    CALL = "call"
    """The replies to other projects are not held, or a host cannot hold all output."""
    OUTGOING = "outgoing"
    """Outgoing calls are exempt from holding."""
    WAY_IN = "way-in"
    """Only nodes before 0.7.0 report it."""
    DOCKER_SOCKET = "docker-socket"
    MEMORY = "memory"
    """A server acknowledges writes that it has only in its memory."""
    STRAY_DATA = "stray-data"
    """A replica has data outside its volumes."""
    DNS = "dns"
    CAPACITY = "capacity"
    """The other nodes lack the room for everything that one node runs."""
    SPARE_NODE = "spare-node"
    """No third node could get a standby, so writes stop after a loss."""
    UNREADY = "unready"
    """A standby lacks an image, or could not mount a bind."""
    ARCHITECTURE = "architecture"
    """A standby has another architecture, on which a database's files are not safe."""
    UPGRADE = "upgrade"
    DEPENDENCY = "dependency"
    """A replicated database of the project, or a service of another project that it needs, would not survive a loss."""


_PREVENT_A_TAKEOVER: Final = frozenset({GapKind.STANDBY, GapKind.QUORUM, GapKind.PLACEMENT, GapKind.UPGRADE})
_LABELS: Final = {ProtectionLevel.PROTECTED: "protected", ProtectionLevel.PARTIAL: "partly protected"}


class ProtectionGap(msgspec.Struct, frozen=True, kw_only=True):
    """One exception, and the change that removes it. `fix` is empty if the `problem` already says what to do.

    Data outside the volumes that `is_kept_in_moves` outlasts a switchover and a drain.
    """

    kind: GapKind
    problem: str
    fix: str = ""
    is_kept_in_moves: bool = False

    @property
    def text(self) -> str:
        """The problem with its fix."""
        return f"{self.problem}; {self.fix}" if self.fix else self.problem


class Protection(msgspec.Struct, frozen=True, kw_only=True):
    """A project's level of protection, and all reasons why it is not higher."""

    level: ProtectionLevel
    gaps: tuple[ProtectionGap, ...] = ()

    @property
    def label(self) -> str:
        """The level in words."""
        return _LABELS.get(self.level, "not protected")


def protection_with(gaps: Iterable[ProtectionGap]) -> Protection:
    """Return the protection of a project that has these `gaps`."""
    distinct = tuple(dict.fromkeys(gaps))
    if any(gap.kind in _PREVENT_A_TAKEOVER for gap in distinct):
        return Protection(level=ProtectionLevel.UNPROTECTED, gaps=distinct)
    return Protection(level=ProtectionLevel.PARTIAL if distinct else ProtectionLevel.PROTECTED, gaps=distinct)
