"""The record of a command's result, which a retry of that command gets again."""

from consensus.state.records.base import Record
from consensus.state.records.leases import LeaseRecord
from orca.model.deploys.requests import ServiceChange
from orca.model.ids import SecretId, StateRevision


class Outcome(Record, frozen=True, kw_only=True):
    """The result of a command. `error` is a code from `orca.errors`, or empty on success.

    `leases` are those that the proposer now holds, and `secrets` those that were set or removed.
    `ticket` is the result of `BeginDeploy`.
    """

    revision: StateRevision
    changes: tuple[ServiceChange, ...] = ()
    error: str = ""
    message: str = ""
    leases: tuple[LeaseRecord, ...] = ()
    secrets: tuple[SecretId, ...] = ()
    ticket: int = 0
