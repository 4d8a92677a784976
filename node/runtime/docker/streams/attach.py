"""Attach to the standard streams of a container's main process."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from node.runtime.docker.container_state_record import Record
from node.runtime.docker.engine.connection import Engine, Exchange
from node.runtime.docker.streams.exec import UPGRADE_HEADERS, DockerCommand
from node.runtime.interface import ExecRequest
from orca.errors import DeployFailedError, OrcaError


class _MainProcess(DockerCommand):
    def __init__(self, engine: Engine, record: Record, exchange: Exchange, request: ExecRequest) -> None:
        super().__init__(engine, f"/containers/{record.container}", exchange, request)
        self._record = record

    async def _state(self) -> dict[str, Any]:
        return dict((await super()._state())["State"])

    async def exit_code(self) -> int:
        """Return the exit code, unless Orca stopped the command: then even 0 does not mean that it finished."""
        try:
            code = await super().exit_code()
        except OrcaError:
            if not self._record.is_ending:
                raise
        else:
            if not self._record.is_ending:
                return code
        raise DeployFailedError("the run was stopped before it finished", hint="`orca events` shows why")


@asynccontextmanager
async def open_attachment(engine: Engine, record: Record, request: ExecRequest) -> AsyncIterator[DockerCommand]:
    """Attach to a container that has not started yet. Raises DockerApiError."""
    query = {"stream": "1", "stdin": str(int(request.stdin)), "stdout": "1", "stderr": "1"}
    target = engine.target(f"/containers/{record.container}/attach", query)
    async with engine.exchange("POST", target, headers=UPGRADE_HEADERS, body=b"") as exchange:
        yield _MainProcess(engine, record, exchange, request)
