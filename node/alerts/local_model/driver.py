"""Send requests to the model's process, starting it on demand and stopping it when idle."""

import importlib.util
import os
import re
import signal
import sys
from collections import Counter
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import msgspec
import structlog
import trio

from node.alerts.local_model.messages import LINE_BYTES_MAX, Answer, Completion, LoadRequest
from node.alerts.local_model.restart_backoff import RestartBackoff
from orca.config import AiSection
from orca.errors import NotAvailableError
from orca.host.child_processes import helper_process
from orca.model.monitoring.doctor import ModelReport
from orca.timing.clock_rng_ids import Clock, Rng
from orca.weights.memory import allowed_bytes, host_memory_bytes
from orca.weights.model_paths import find_model

HUNG_AFTER_S: Final = 240.0
"""The process is killed after this long on one request. It outlasts an impatient caller, to keep its work."""
WAITING_MAX: Final = 8
THREADS_MAX: Final = 4
COMMAND: Final = (sys.executable, "-m", "node.alerts.local_model.worker_process")
TEST_WAIT_S: Final = 3.0
"""The time that `orca doctor` waits for a test. It is well within the deadline of a node's report."""
TEST: Final = Completion(
    prefix="",
    prompt="A cluster has three nodes, and each node runs two replicas of a web service. One node fails during the "
    "night, so the scheduler starts its replicas on the two nodes that remain. In the morning an operator reads the "
    "log, repairs the failed node and lets it join the cluster again. This happened in the year ",
    grammar="root ::= [0-9]{4}",
    tokens_max=8,
)
"""The prompt is long because llama.cpp multiplies a batch of tokens with other CPU instructions than a single one."""
_READ_BYTES: Final = 65_536
_log = structlog.get_logger("orca.llama")


class _PendingRequest:
    """A request waiting for its response."""

    def __init__(self, request: Completion) -> None:
        self.request = request
        self.answer: Answer | None = None
        self.is_wanted = True
        self._done = trio.Event()

    def complete(self, answer: Answer) -> None:
        """Store the response and wake the caller."""
        self.answer = answer
        self._done.set()

    async def wait(self) -> Answer:
        """Wait for the response."""
        await self._done.wait()
        assert self.answer is not None, "completed without a response"
        return self.answer


class LocalModel:
    """The node's local model. Requests are served only while `run` is running."""

    def __init__(
        self,
        config: AiSection,
        clock: Clock,
        rng: Rng,
        *,
        command: Sequence[str] = COMMAND,
        cache_dir: Path | None = None,
        hung_after_s: float = HUNG_AFTER_S,
    ) -> None:
        self._config = config
        self._clock = clock
        self._command = command
        self._cache_dir = cache_dir
        self._hung_after_s = hung_after_s
        self._backoff = RestartBackoff(rng)
        self._send, self._receive = trio.open_memory_channel[_PendingRequest](WAITING_MAX)
        self._tried_file: tuple[Path, int] | None = None
        """The `_file_version` that the last process was started with."""
        self._fault: str | None = None
        """Why that file last failed. It is empty after a success, and None while neither has happened."""
        self._test: _PendingRequest | None = None
        self.process_id: int | None = None
        """The PID of the worker process, while it runs."""
        self.counts = Counter[tuple[str, ...]]()
        """Requests by outcome."""

    @property
    def name(self) -> str:
        """The name of the model's file, without its revision."""
        path = self.model()
        return "" if path is None else re.sub(r"-[0-9a-f]{8}$", "", path.stem)

    def unavailable_reason(self) -> str:
        """Return the reason why the model is unavailable, or an empty string."""
        if reason := self._missing_prerequisite():
            return reason
        wait_s = self._backoff.wait_s(self._clock.now())
        return f"{self._backoff.reason}; retrying in {wait_s:.0f}s" if wait_s > 0 and not self._has_new_file() else ""

    def _missing_prerequisite(self) -> str:
        if not self._config.enabled:
            return "the model is disabled ([ai] enabled)"
        if self._command is COMMAND and importlib.util.find_spec("llama_cpp") is None:
            return "llama-cpp-python is not installed (see `orca model`)"
        path = self.model()
        if path is None:
            return "this node has no model (download one with `orca model get`)"
        if not os.path.isfile(path):  # noqa: PTH113 - `Path.is_file` raises if the directory is not accessible
            return f"model file {path} not found (set by [ai] model)"
        return ""

    async def report(self, wait_s: float = TEST_WAIT_S) -> ModelReport:
        """Return whether the model works. If that is not known yet, test it, and wait up to `wait_s` for the result."""
        path = self.model()
        if path is None or not self._config.enabled:
            return ModelReport()
        if reason := self._missing_prerequisite():
            return ModelReport(file=str(path), problem=reason, is_fault=True)

        if not self._has_result():
            obstacle = await self._run_test(wait_s)
            if not self._has_result():
                return ModelReport(file=str(path), problem=obstacle)
        return ModelReport(file=str(path), problem=self._fault or "", is_fault=bool(self._fault))

    def _has_result(self) -> bool:
        return self._fault is not None and not self._has_new_file()

    async def _run_test(self, wait_s: float) -> str:
        """Queue a test unless one is pending, and return what has kept it from passing. It continues after `wait_s`."""
        if self._test is None or self._test.answer is not None:
            self._test = _PendingRequest(TEST)
            try:
                self._send.send_nowait(self._test)
            except trio.WouldBlock:
                self._test.complete(Answer(problem="the model is busy"))
        with trio.move_on_after(wait_s):
            return (await self._test.wait()).problem
        return "the test is still running"

    async def complete(self, request: Completion, timeout_s: float) -> Answer:
        """Return the response within `timeout_s`. Raises NotAvailableError, promptly if the model is unavailable."""
        try:
            answer = await self._ask(_PendingRequest(request), timeout_s)
        except NotAvailableError:
            self.counts["unanswered",] += 1
            raise
        self.counts["answered",] += 1
        return answer

    async def _ask(self, asked: _PendingRequest, timeout_s: float) -> Answer:
        if refusal := self.unavailable_reason():
            raise NotAvailableError(refusal)
        try:
            self._send.send_nowait(asked)
        except trio.WouldBlock:
            raise NotAvailableError(f"the model is busy: {WAITING_MAX} requests are queued") from None
        answer = None
        try:
            with trio.move_on_after(timeout_s):
                answer = await asked.wait()
        finally:
            asked.is_wanted = False
        if answer is None:
            raise NotAvailableError(f"the model did not respond within {timeout_s:g}s")
        if answer.problem:
            raise NotAvailableError(answer.problem)
        return answer

    async def run(self) -> None:
        """Serve requests until cancelled."""
        unserved = None
        while True:
            first = unserved or await self._receive.receive()
            unserved = None
            if refusal := self.unavailable_reason():
                first.complete(Answer(problem=refusal))
            elif first.is_wanted:
                unserved = await self._serve(first)

    async def _serve(self, first: _PendingRequest) -> _PendingRequest | None:
        """Serve `first` and later requests, until the process is idle or fails.

        If the model's file changes meanwhile, return the next request, which needs a new process.
        """
        if self._has_new_file():
            self._tried_file = self._file_version()
            self._fault = None
        asked: _PendingRequest | None = first
        loaded = Answer()
        try:
            async with self._process() as talk:
                loaded = await talk.ask(msgspec.json.encode(self._load_request()), self._hung_after_s)
                if loaded.problem:
                    raise NotAvailableError(loaded.problem)
                while asked is not None and not self._has_new_file():
                    await self._answer(talk, asked)
                    asked = await self._next()
        except NotAvailableError as error:
            if not loaded.is_short_of_memory:
                self._fault = error.message
            self._backoff.record_crash(self._clock.now(), error.message)
            _log.info("model process stopped", reason=error.message)
            if asked is not None:
                asked.complete(Answer(problem=error.message))
            return None
        return asked

    async def _next(self) -> _PendingRequest | None:
        with trio.move_on_after(self._config.idle_s):
            return await self._receive.receive()
        return None

    async def _answer(self, talk: _WorkerConnection, asked: _PendingRequest) -> None:
        if not asked.is_wanted:
            return
        answer = await talk.ask(msgspec.json.encode(asked.request), self._hung_after_s)
        if answer.text:
            self._fault = ""
        elif asked is self._test:
            # Another request may be at fault itself, but every working model can respond to this one.
            raise NotAvailableError(answer.problem or "the model generated no text")
        self._backoff.record_success()
        asked.complete(answer)

    def model(self) -> Path | None:
        """Return the weights file: the configured one, or the last that `orca model get` downloaded and that fits."""
        if self._config.model:
            return Path(self._config.model)
        return find_model(os.environ, self._memory_bytes_max) or find_model(os.environ)

    def _file_version(self) -> tuple[Path, int] | None:
        """Return the model's path and modification time, which every `orca model get` changes."""
        path = self.model()
        try:
            return None if path is None else (path, path.stat().st_mtime_ns)
        except OSError:
            return None

    def _has_new_file(self) -> bool:
        return self._file_version() != self._tried_file

    @property
    def _memory_bytes_max(self) -> int:
        return allowed_bytes(self._config.memory_bytes_max, host_memory_bytes())

    def _load_request(self) -> LoadRequest:
        return LoadRequest(
            model=str(self.model()),
            threads=min(THREADS_MAX, len(os.sched_getaffinity(0))),
            memory_bytes_max=self._memory_bytes_max,
            cache_dir=str(self._cache_dir or ""),
        )

    @asynccontextmanager
    async def _process(self) -> AsyncGenerator[_WorkerConnection]:
        """Start a worker process, and kill it on exit."""
        async with helper_process(
            self._command, start_error=lambda reason: NotAvailableError(f"cannot start the model process: {reason}")
        ) as process:
            self.process_id = process.pid
            try:
                yield _WorkerConnection(process)
            finally:
                self.process_id = None


class _WorkerConnection:
    """The line-based request and response protocol of a worker process."""

    def __init__(self, process: trio.Process) -> None:
        assert process.stdin is not None, "opened with a pipe"
        assert process.stdout is not None, "opened with a pipe"
        self._process = process
        self._stdin, self._stdout = process.stdin, process.stdout
        self._received = b""

    async def ask(self, line: bytes, within_s: float) -> Answer:
        """Send `line` and return the response. Raises NotAvailableError on exit, invalid output or timeout."""
        with trio.move_on_after(max(0.0, within_s)):
            try:
                await self._stdin.send_all(line + b"\n")
                return await self._receive()
            except trio.BrokenResourceError, trio.ClosedResourceError:
                raise NotAvailableError(await self._exit_reason()) from None
        raise NotAvailableError("the model timed out, and its process was killed")

    async def _receive(self) -> Answer:
        while b"\n" not in self._received and len(self._received) < LINE_BYTES_MAX:
            piece = await self._stdout.receive_some(_READ_BYTES)
            if not piece:
                raise NotAvailableError(await self._exit_reason())
            self._received += piece
        line, _, self._received = self._received.partition(b"\n")
        try:
            return msgspec.json.decode(line, type=Answer)
        except msgspec.MsgspecError as error:
            raise NotAvailableError(f"invalid response from the model process: {error}") from error

    async def _exit_reason(self) -> str:
        code = await self._process.wait()
        how = f"on signal {signal.Signals(-code).name}" if code < 0 else f"with code {code}"
        return f"the model process exited {how}"
