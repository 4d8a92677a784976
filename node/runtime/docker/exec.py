"""Run a command in a container over a hijacked engine connection."""

from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

import msgspec
import trio

from node.runtime.docker.engine_connection import Engine, Exchange
from node.runtime.docker.errors import DockerApiError, as_error
from node.runtime.docker.sdk_threads import SdkPool
from node.runtime.docker.stream_frames import FrameReader
from node.runtime.interface import ExecRequest, LogStream
from orca.errors import InstanceNotFoundError, RuntimeFailedError, RuntimeUnavailableError
from orca.model.ids import AllocationId

EXIT_CODE_TIMEOUT_S: Final = 10.0
EXIT_CODE_POLL_S: Final = 0.02
START_POLL_S: Final = 0.5
END_OF_TRANSMISSION: Final = b"\x04"


class DockerExec:
    """A running exec; see `node.runtime.interface.ExecSession`."""

    def __init__(self, calls: SdkPool, exec_id: str, exchange: Exchange, request: ExecRequest) -> None:
        self._calls = calls
        self._id = exec_id
        self._exchange = exchange
        self._request = request
        self._frames = FrameReader()
        self._ready: deque[tuple[LogStream, bytes]] = deque()
        self._send_lock = trio.Lock()

    async def send(self, chunk: bytes) -> None:
        """Write `chunk` to stdin, waiting while the command is not reading."""
        async with self._send_lock:
            await self._exchange.send_raw(chunk)

    async def close_stdin(self) -> None:
        """Close stdin, or send Ctrl-D on a terminal, whose input cannot be closed."""
        async with self._send_lock:
            if self._request.tty:
                await self._exchange.send_raw(END_OF_TRANSMISSION)
            else:
                await self._exchange.send_eof()

    async def receive(self) -> tuple[LogStream, bytes] | None:
        """Return the next chunk of output, or None at the end."""
        while not self._ready:
            chunk = await self._exchange.receive()
            if chunk is None:
                return None
            if self._request.tty:
                return LogStream.STDOUT, chunk
            try:
                self._ready.extend(self._frames.feed(chunk))
            except ValueError as error:
                raise RuntimeFailedError(f"invalid exec stream from Docker: {error}") from error
        return self._ready.popleft()

    async def resize(self, rows: int, columns: int) -> None:
        """Resize the terminal; does nothing without one or after the command has exited."""
        if not self._request.tty:
            return
        try:
            await self._calls.query(
                "exec_resize", lambda client: client.exec_resize(self._id, height=rows, width=columns)
            )
        except DockerApiError:
            return  # Rejected before the process starts and after it exits; the next resize corrects it.

    async def wait_started(self) -> None:
        """Wait until the engine has started the process, or cannot tell. It accepts the connection before that."""
        with suppress(DockerApiError, RuntimeUnavailableError):
            while True:
                found = await self._calls.query("exec_inspect", lambda client: client.exec_inspect(self._id))
                if found.get("Pid") or found.get("ExitCode") is not None:
                    return
                await trio.sleep(START_POLL_S)

    async def exit_code(self) -> int:
        """Return the exit code; call it after `receive` has returned None."""
        with trio.move_on_after(EXIT_CODE_TIMEOUT_S):
            while True:
                # Output ends just before the engine records the exit, for which it sends no event.
                try:
                    found = await self._calls.query("exec_inspect", lambda client: client.exec_inspect(self._id))
                except DockerApiError as refusal:
                    raise as_error(refusal, "read the exit code of the command") from refusal
                if not found.get("Running") and found.get("ExitCode") is not None:
                    return int(found["ExitCode"])
                await trio.sleep(EXIT_CODE_POLL_S)
        raise RuntimeUnavailableError(
            f"Docker did not report the command's exit code within {EXIT_CODE_TIMEOUT_S:g} s; it may still be running"
        )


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
    headers = (("content-type", "application/json"), ("connection", "Upgrade"), ("upgrade", "tcp"))
    try:
        async with engine.exchange(
            "POST", engine.target(f"/exec/{exec_id}/start"), headers=headers, body=body
        ) as exchange:
            session = DockerExec(calls, exec_id, exchange, request)
            await session.resize(request.rows, request.columns)
            yield session
    except DockerApiError as refusal:
        raise as_error(refusal, task) from refusal
