"""Base classes for commands."""

from typing import ClassVar, Final

import msgspec

from orca.model.ids import RequestId
from orca.model.units import WallMs

SCHEMA: Final = 9
"""The latest schema that this release supports; see `consensus.state.schema`."""
OLDEST_WORKING_SCHEMA: Final = 8
"""The schema of the oldest release that this one runs beside. A state below it is only read and upgraded."""
FIRST_SCHEMA: Final = 1
"""The `since` of the commands that finish an upgrade from any schema: those that register or remove a node."""


class CommandStruct(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """A command. The proposer fills in every field.

    `since` is the oldest schema in which it may be proposed, and `fields_since` maps later fields to theirs. Fields at
    their default are omitted, so an older release can read a command that uses nothing new. Otherwise it sees an
    unknown field and stops.
    """

    since: ClassVar[int] = OLDEST_WORKING_SCHEMA
    fields_since: ClassVar[dict[str, int]] = {}

    at_ms: WallMs
    doubted_ms: int = 0
    """How much of `at_ms` is a recent jump ahead of the proposer's clock. `Replica.propose` sets it."""

    @property
    def earliest_ms(self) -> WallMs:
        """The time by which to delete what has expired."""
        return WallMs(self.at_ms - self.doubted_ms)


class Change(CommandStruct, frozen=True, kw_only=True):
    """A command requested by a user or program: applied once per `request_id`, and audited.

    `actor` is the requester, and `origin` its address, or `local` for the Unix socket.
    """

    request_id: RequestId
    actor: str
    origin: str = ""


class SystemCommand(CommandStruct, frozen=True, kw_only=True):
    """A command that the cluster issues itself: idempotent, and too frequent to audit."""


class CommandPart(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A value nested in a command. Here too, an unknown field stops the node."""
