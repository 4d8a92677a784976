"""Run a command in a container over a hijacked engine connection."""

from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

import msgspec
import trio

from node.runtime.docker.engine.connection import Engine, Exchange
from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.engine.stream_frames import FrameReader
from node.runtime.docker.errors import DockerApiError, as_error
from node.runtime.interface import ExecRequest, LogStream
from orca.errors import InstanceNotFoundError, OrcaError, RuntimeFailedError, RuntimeUnavailableError
from orca.model.ids import AllocationId

EXIT_CODE_TIMEOUT_S: Final = 10.0
EXIT_CODE_POLL_S: Final = 0.02
START_POLL_S: Final = 0.5
END_OF_TRANSMISSION: Final = b"\x04"
INSPECT_TIMEOUT_S: Final = 30.0
UPGRADE_HEADERS: Final = (("connection", "Upgrade"), ("upgrade", "tcp"))


class DockerCommand:
    """The streams of the exec or container at the engine's `path`; see `node.runtime.interface.ExecSession`."""

    def __init__(self, engine: Engine, path: str, exchange: Exchange, request: ExecRequest) -> None:
        self.engine = engine
        self.exchange = exchange
        self.request = request
        self._path = path
        self._frames = FrameReader()
        self._ready: deque[tuple[LogStream, bytes]] = deque()
        self._send_lock = trio.Lock()

    async def send(self, chunk: bytes) -> None:
        """Write `chunk` to stdin, waiting while the command is not reading."""
        async with self._send_lock:
            await self.exchange.send_raw(chunk)

    async def close_stdin(self) -> None:
        """Close stdin, or send Ctrl-D on a terminal, whose input cannot be closed."""
        async with self._send_lock:
            if self.request.tty:
                await self.exchange.send_raw(END_OF_TRANSMISSION)
            else:
                await self.exchange.send_eof()

    async def receive(self) -> tuple[LogStream, bytes] | None:
        """Return the next chunk of output, or None at the end."""
        while not self._ready:
            chunk = await self.exchange.receive()
            if chunk is None:
                if self._frames.is_inside_frame:
                    raise self.exchange.lost("the command's output was cut off")
                return None
            if self.request.tty:
                return LogStream.STDOUT, chunk
            try:
                self._ready.extend(self._frames.feed(chunk))
            except ValueError as error:
                raise RuntimeFailedError(f"invalid exec stream from Docker: {error}") from error
        return self._ready.popleft()

    async def resize(self, rows: int, columns: int) -> None:
        """Resize the terminal; does nothing without one or after the command has exited."""
        if not self.request.tty:
            return
        target = self.engine.target(f"{self._path}/resize", {"h": str(rows), "w": str(columns)})
        # Rejected before the process starts and after it exits; the next resize corrects it.
        with suppress(DockerApiError):
            async with self.engine.exchange("POST", target, body=b""):
                pass

    async def is_running(self) -> bool:
        """Return whether the command is still running."""
        return bool((await self._state()).get("Running"))

    async def _state(self) -> dict[str, Any]:
        try:
            return dict(
                await self.engine.get_json(self.engine.target(f"{self._path}/json"), timeout_s=INSPECT_TIMEOUT_S)
            )
        except DockerApiError as refusal:
            raise as_error(refusal, "read the exit code of the command") from refusal

    async def exit_code(self) -> int:
        """Return the exit code; call it after `receive` has returned None."""
        with trio.move_on_after(EXIT_CODE_TIMEOUT_S):
            while True:
                # Output ends just before the engine records the exit, for which it sends no event.
                found = await self._state()
                if not found.get("Running") and found.get("ExitCode") is not None:
                    return int(found["ExitCode"])
                await trio.sleep(EXIT_CODE_POLL_S)
        raise RuntimeUnavailableError(
            f"Docker did not report the command's exit code within {EXIT_CODE_TIMEOUT_S:g} s; it may still be running"
        )


class DockerExec(DockerCommand):
    """A running exec."""

    def __init__(self, engine: Engine, exec_id: str, exchange: Exchange, request: ExecRequest) -> None:
        super().__init__(engine, f"/exec/{exec_id}", exchange, request)
        self.id = exec_id

    async def wait_started(self) -> None:
        """Wait until the engine has started the process, or cannot tell. It accepts the connection before that."""
        with suppress(OrcaError):
            while True:
                found = await self._state()
                if found.get("Pid") or found.get("ExitCode") is not None:
                    return
                await trio.sleep(START_POLL_S)


@asynccontextmanager
async def open_exec(
    engine: Engine, calls: SdkPool, allocation: AllocationId, container: str, request: ExecRequest
) -> AsyncIterator[DockerExec]:
    """Run a command in `container`; exiting the context closes the connection."""
    task = f"run {request.command[0] if request.command else 'nothing'} in replica {allocation}"
    environment = [f"{key}={value}" for key, value in request.env.items()]
    try:
        made = await calls.query(
            "exec_create",
            lambda client: client.exec_create(
                container,
                list(request.command),
                stdin=request.stdin,
                tty=request.tty,
                environment=environment,
                user=request.user or "",
            ),
        )
    except DockerApiError as refusal:
        if refusal.is_missing_container():
            raise InstanceNotFoundError(f"replica {allocation} has no container") from refusal
        raise as_error(refusal, task) from refusal
    exec_id = str(made["Id"])
    body = msgspec.json.encode({"Detach": False, "Tty": request.tty})
    headers = (("content-type", "application/json"), *UPGRADE_HEADERS)
    try:
        async with engine.exchange(
            "POST", engine.target(f"/exec/{exec_id}/start"), headers=headers, body=body
        ) as exchange:
            session = DockerExec(engine, exec_id, exchange, request)
            await session.resize(request.rows, request.columns)
            yield session
    except DockerApiError as refusal:
        raise as_error(refusal, task) from refusal
