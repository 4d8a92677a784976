"""Asks the model's process, on trio: starts it when there is a question, and ends it when there is none for a while."""

import importlib.util
import os
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import msgspec
import structlog
import trio

from node.llama.messages import LINE_BYTES_MAX, Answer, Choice, Opening, Question
from node.llama.pace import Pace
from orca.config import AiSection
from orca.errors import NotAvailableError
from orca.model.units import Instant
from orca.sources import Clock, Rng
from orca.weights.places import find_model

ANSWER_S: Final = 20.0
"""For a question, from when it is asked; the process may have to be started for it."""
WAITING_MAX: Final = 8
THREADS_MAX: Final = 4
COMMAND: Final = (sys.executable, "-m", "node.llama.child")
_READ_BYTES: Final = 65_536
_log = structlog.get_logger("orca.llama")


class _Asked:
    """A question that waits for its answer."""

    def __init__(self, question: Question, until: Instant) -> None:
        self.question = question
        self.until = until
        self.answer: Answer | None = None
        self.is_wanted = True
        self._done = trio.Event()

    def settle(self, answer: Answer) -> None:
        """Whoever asked goes on."""
        self.answer = answer
        self._done.set()

    async def wait(self) -> Answer:
        """The answer."""
        await self._done.wait()
        assert self.answer is not None, "settled without an answer"
        return self.answer


class Llama:
    """The model of this node. `run` has to run for questions to be answered."""

    def __init__(
        self, config: AiSection, clock: Clock, rng: Rng, *, command: Sequence[str] = COMMAND, answer_s: float = ANSWER_S
    ) -> None:
        self._config = config
        self._clock = clock
        self._command = command
        self._answer_s = answer_s
        self._pace = Pace(rng)
        self._send, self._receive = trio.open_memory_channel[_Asked](WAITING_MAX)
        self.process_id: int | None = None
        """Of the process, while there is one."""
        self.counts = Counter[tuple[str, ...]]()
        """Questions by their end."""

    def refusal(self) -> str:
        """Why no question can be answered here; empty when nothing speaks against it."""
        if not self._config.enabled:
            return "it is switched off ([ai] enabled)"
        if self._command is COMMAND and importlib.util.find_spec("llama_cpp") is None:
            return "llama-cpp-python is not installed (`orca model` says how)"
        path = self.model()
        if path is None:
            return "this node has no model (`orca model get` fetches one)"
        if not path.is_file():
            return f"there is no file {path}, which [ai] model names"
        wait_s = self._pace.wait_s(self._clock.now())
        return f"{self._pace.reason}; it is tried again in {wait_s:.0f} s" if wait_s > 0 else ""

    async def ask(self, choices: Sequence[Choice]) -> Answer:
        """How likely each ending of each choice is. Raises NotAvailableError, soon, when nobody can say."""
        try:
            answer = await self._ask(choices)
        except NotAvailableError:
            self.counts["unanswered",] += 1
            raise
        self.counts["answered",] += 1
        return answer

    async def _ask(self, choices: Sequence[Choice]) -> Answer:
        if refusal := self.refusal():
            raise NotAvailableError(refusal)
        asked = _Asked(Question(choices=tuple(choices)), Instant(self._clock.now() + self._answer_s))
        try:
            self._send.send_nowait(asked)
        except trio.WouldBlock:
            raise NotAvailableError(f"the model is busy: {WAITING_MAX} questions wait for it") from None
        answer = None
        try:
            with trio.move_on_after(self._answer_s):
                answer = await asked.wait()
        finally:
            asked.is_wanted = False
        if answer is None:
            raise NotAvailableError(f"the model has not answered within {self._answer_s:g} s")
        if answer.problem:
            raise NotAvailableError(answer.problem)
        return answer

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            first = await self._receive.receive()
            if refusal := self.refusal():
                first.settle(Answer(problem=refusal))
            elif first.is_wanted:
                await self._serve(first)

    async def _serve(self, first: _Asked) -> None:
        """Answer it and what follows, until nothing does for a while or the process fails."""
        asked: _Asked | None = first
        try:
            async with self._process() as talk:
                while asked is not None:
                    await self._answer(talk, asked)
                    asked = await self._next()
        except NotAvailableError as error:
            self._pace.died(self._clock.now(), error.message)
            _log.info("the model's process ended", reason=error.message)
            if asked is not None:
                asked.settle(Answer(problem=error.message))

    async def _next(self) -> _Asked | None:
        with trio.move_on_after(self._config.idle_s):
            return await self._receive.receive()
        return None

    async def _answer(self, talk: "_Talk", asked: _Asked) -> None:
        if not asked.is_wanted:
            return
        answer = await talk.ask(msgspec.json.encode(asked.question), asked.until - self._clock.now())
        self._pace.answered()
        asked.settle(answer)

    def model(self) -> Path | None:
        """The file with the weights: the configured one, or what `orca model get` fetched last."""
        return Path(self._config.model) if self._config.model else find_model(os.environ)

    @asynccontextmanager
    async def _process(self) -> AsyncGenerator["_Talk", None]:
        """A process that has loaded its model, as long as this is open."""
        opening = Opening(
            model=str(self.model()),
            threads=max(1, min(THREADS_MAX, (os.cpu_count() or 1) - 1)),
            memory_bytes_max=self._config.memory_bytes_max,
        )
        try:
            process = await trio.lowlevel.open_process(
                list(self._command), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
            )
        except OSError as error:
            raise NotAvailableError(f"no process could be started for it: {error.strerror or error}") from error
        self.process_id = process.pid
        try:
            talk = _Talk(process)
            answer = await talk.ask(msgspec.json.encode(opening), self._answer_s)
            if answer.problem:
                raise NotAvailableError(answer.problem)
            yield talk
        finally:
            self.process_id = None
            process.kill()
            with trio.CancelScope(shield=True):
                await process.wait()
                for pipe in (process.stdin, process.stdout):
                    if pipe is not None:
                        await pipe.aclose()


class _Talk:
    """One line there, one back."""

    def __init__(self, process: trio.Process) -> None:
        assert process.stdin is not None, "opened with a pipe"
        assert process.stdout is not None, "opened with a pipe"
        self._process = process
        self._stdin, self._stdout = process.stdin, process.stdout

    async def ask(self, line: bytes, within_s: float) -> Answer:
        """Its answer. Raises NotAvailableError when it ends, says nonsense, or takes longer."""
        found = b""
        with trio.move_on_after(max(0.0, within_s)) as scope:
            try:
                await self._stdin.send_all(line + b"\n")
                while not found.endswith(b"\n") and len(found) < LINE_BYTES_MAX:
                    piece = await self._stdout.receive_some(_READ_BYTES)
                    if not piece:
                        raise NotAvailableError(await self._death())
                    found += piece
            except (trio.BrokenResourceError, trio.ClosedResourceError):
                raise NotAvailableError(await self._death()) from None
        if scope.cancelled_caught:
            raise NotAvailableError("the model was too slow, and its process was ended")
        try:
            return msgspec.json.decode(found, type=Answer)
        except msgspec.MsgspecError as error:
            raise NotAvailableError(f"the model's process said what is no answer: {error}") from error

    async def _death(self) -> str:
        code = await self._process.wait()
        how = f"by {signal.Signals(-code).name}" if code < 0 else f"with exit code {code}"
        return f"the model's process ended {how}"
