"""Start an attached run once both the reconciler and its client are ready, so that no output precedes the client."""

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from typing import Final

import msgspec
import trio

from node.core.tasks.wakeup import Wakeup
from node.runtime.interface import AttachableRuntime, ExecRequest, ExecSession, Runtime, Workload
from orca.errors import ConflictError, DeployFailedError, OrcaError
from orca.model.ids import AllocationId

CLIENT_WAIT_S: Final = 30.0
_RECHECK_S: Final = 1.0


@dataclass
class _Client:
    """A client that waits for its run. `runtime` is set once the instance has been created."""

    request: ExecRequest
    runtime: AttachableRuntime | None = None
    start_ended: trio.Event = field(default_factory=trio.Event)
    failure: str = "its client disconnected before it started"


class AttachedRuns:
    """The clients of this node's attached runs. `is_pending` tells whether a run has yet to start."""

    def __init__(self, is_pending: Callable[[AllocationId], bool]) -> None:
        self._is_pending = is_pending
        self._clients: dict[AllocationId, _Client] = {}
        self._changed = Wakeup()

    async def launch(self, runtime: Runtime, workload: Workload) -> str:
        """Create the instance and have its client start it. Return why it must never start, or nothing on success.

        Raises OrcaError if the launch can be retried.
        """
        assert isinstance(runtime, AttachableRuntime), "Docker and Wasm are attachable"
        with trio.move_on_after(CLIENT_WAIT_S):
            while workload.allocation not in self._clients and self._is_pending(workload.allocation):
                await self._changed.wait(self._changed.count, _RECHECK_S)
        client = self._clients.get(workload.allocation)
        if client is None or client.runtime is not None:
            return "no client is waiting for its output"
        await runtime.create(msgspec.structs.replace(workload, attachment=client.request))
        client.runtime = runtime
        self._changed.notify()
        await client.start_ended.wait()
        return client.failure

    @asynccontextmanager
    async def attach(self, allocation: AllocationId, request: ExecRequest) -> AsyncIterator[ExecSession]:
        """Wait for the run's turn and start it. Raises ConflictError or DeployFailedError."""
        if allocation in self._clients or not self._is_pending(allocation):
            raise ConflictError(f"replica {allocation} is not a run that waits for its client")
        client = self._clients[allocation] = _Client(request)
        self._changed.notify()
        async with AsyncExitStack() as stack:
            stack.callback(self._clients.pop, allocation)
            try:
                runtime = await self._wait_created(allocation, client)
                session = await stack.enter_async_context(runtime.start_attached(allocation, request))
                client.failure = ""
            except OrcaError as error:
                client.failure = error.message
                raise DeployFailedError(error.message, hint=error.hint) from error
            finally:
                client.start_ended.set()
            yield session

    async def _wait_created(self, allocation: AllocationId, client: _Client) -> AttachableRuntime:
        while client.runtime is None:
            if not self._is_pending(allocation):
                raise DeployFailedError("the run was stopped before it started", hint="`orca events` shows why")
            await self._changed.wait(self._changed.count, _RECHECK_S)
        return client.runtime
