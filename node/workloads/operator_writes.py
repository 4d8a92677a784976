"""Confirm what an operator writes to a project that fails over, with `orca exec`, `run`, `cp` or `forward`.

These commands reach a replica through the API, so neither the proxy nor the gate sees them. A forwarded connection is
held like any other. The other three are also the tools for repairs, and must work while no standby can confirm
anything. They therefore wait only at their end and not for long, and warn instead of failing.
"""

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from node.proxy.output_hold import ConfirmWrites
from node.runtime.interface import ExecSession, LogStream
from orca.errors import NotAvailableError, OrcaError
from orca.model.failover.settings import WriteHold
from orca.model.ids import AllocationId
from orca.model.replicas.allocation import DesiredStatus
from orca.model.replicas.replication import replicates_itself

PATIENCE_S: Final = 10.0
"""How long the end of a command waits while no standby receives anything."""


def hold_of_replica(state: ClusterState, allocation: AllocationId) -> WriteHold | None:
    """Return the ownership that must confirm what is written through a replica; None if nothing has to."""
    placed = state.allocations.get(allocation)
    if placed is None:
        return None
    # The project decides, not the replica's spec: a run of any image can write to the project's database.
    spec = state.spec_of(placed)
    group = state.failover.get(spec.project)
    return None if group is None or replicates_itself(spec) else group.hold


@dataclass(frozen=True)
class OperatorWrites:
    """The writes of one command, which began under `hold` in a replica that `was_stopping` or not."""

    hold: WriteHold | None
    was_stopping: bool
    confirm_writes: ConfirmWrites

    @classmethod
    def begin(cls, state: ClusterState, allocation: AllocationId, confirm_writes: ConfirmWrites) -> OperatorWrites:
        """Call this before the first write, so that no later owner can confirm what went to an earlier one."""
        placed = state.allocations.get(allocation)
        is_stopping = placed is not None and placed.desired is not DesiredStatus.RUNNING
        return cls(hold_of_replica(state, allocation), is_stopping, confirm_writes)

    async def confirm(self, hold: WriteHold) -> None:
        """Return once a standby has everything that was written so far. Raises OrcaError."""
        # A takeover stops the replicas that used the former owner's data, which the present owner cannot vouch for.
        if self.was_stopping:
            raise NotAvailableError(f"the data of {hold.project} is not confirmed: the replica is being stopped")
        await self.confirm_writes(hold)

    async def finish(self) -> str:
        """Wait for the confirmation. Return a warning if there is none, and otherwise nothing."""
        if self.hold is None:
            return ""
        try:
            await self.confirm(replace(self.hold, timeout_s=min(self.hold.timeout_s, PATIENCE_S)))
        except OrcaError as error:
            return f"{error.message}. A takeover can lose what this command has written; see `orca status`"
        return ""


@asynccontextmanager
async def confirmed_session(
    opening: AbstractAsyncContextManager[ExecSession], writes: OperatorWrites, *, has_tty: bool
) -> AsyncIterator[ExecSession]:
    """Open a session whose output ends only once its `writes` are confirmed, or with a warning that they are not."""
    async with opening as session:
        yield session if writes.hold is None else _ConfirmedSession(session, writes, "\r\n" if has_tty else "\n")


class _ConfirmedSession(ExecSession):
    def __init__(self, session: ExecSession, writes: OperatorWrites, newline: str) -> None:
        self._session = session
        self._writes = writes
        self._newline = newline
        self._exit_code: int | None = None

    async def send(self, chunk: bytes) -> None:
        await self._session.send(chunk)

    async def close_stdin(self) -> None:
        await self._session.close_stdin()

    async def resize(self, rows: int, columns: int) -> None:
        if self._exit_code is None:
            await self._session.resize(rows, columns)

    async def receive(self) -> tuple[LogStream, bytes] | None:
        if self._exit_code is not None:
            return None
        piece = await self._session.receive()
        if piece is not None:
            return piece

        # A command can close its output and go on writing, so the confirmation begins only after its exit.
        self._exit_code = await self._session.exit_code()
        warning = await self._writes.finish()
        return (LogStream.STDERR, f"warning: {warning}{self._newline}".encode()) if warning else None

    async def exit_code(self) -> int:
        assert self._exit_code is not None, "it is called after the output has ended"
        return self._exit_code
