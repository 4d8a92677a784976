"""Stamp commands with their request ID, time and author, and commit them to the Raft log."""

from typing import Final, Protocol, TypedDict

from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import Command
from orca.errors import InvalidRequestError, OrcaError, error_classes
from orca.model.access.roles_and_ca_states import Author
from orca.model.ids import RequestId
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import Clock, IdSource

RESERVED_PREFIXES: Final = ("cron/", "drain/")
"""Prefixes of the cluster's own, predictable request IDs. A caller that used one first would suppress that command."""


class Log(Protocol):
    """The part of a Raft replica that reads state and proposes commands."""

    @property
    def state(self) -> ClusterState:
        """The applied state."""

    async def propose(self, command: Command) -> Outcome:
        """Return once `command` is committed and applied."""


class Stamp(TypedDict):
    """The fields that every audited command has."""

    request_id: RequestId
    at_ms: WallMs
    actor: str
    origin: str


class Proposer:
    """Commits changes on behalf of users: `await proposer.commit(SetQuota(**proposer.stamp(by, request_id), ...))`."""

    def __init__(self, log: Log, clock: Clock, ids: IdSource) -> None:
        self._log = log
        self.clock = clock
        self._ids = ids

    @property
    def state(self) -> ClusterState:
        """The applied state."""
        return self._log.state

    def request_id(self, given: RequestId | None = None) -> RequestId:
        """Return the caller's request ID, or a new one. Raises InvalidRequestError for a reserved one."""
        if given is not None and given.startswith(RESERVED_PREFIXES):
            raise InvalidRequestError(
                f"invalid request ID {given[:80]!r}: it must not start with {' or '.join(RESERVED_PREFIXES)}"
            )
        return RequestId(self._ids.fresh()) if given is None else given

    def stamp(self, by: Author, request_id: RequestId | None = None) -> Stamp:
        """Return the common fields of a command that `by` requests now."""
        return Stamp(request_id=self.request_id(request_id), at_ms=self.clock.wall(), actor=by.actor, origin=by.origin)

    async def commit(self, command: Command) -> Outcome:
        """Return once `command` is applied. Raises the error with which the state machine rejects it."""
        outcome = await self._log.propose(command)
        raise_if_rejected(outcome)
        return outcome


def raise_if_rejected(outcome: Outcome) -> None:
    """Raise the error in `outcome`, if any."""
    if outcome.error:
        error = error_classes().get(outcome.error, OrcaError)(outcome.message)
        error.is_recorded = True  # by `apply`
        raise error
