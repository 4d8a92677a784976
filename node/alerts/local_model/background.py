"""Run model requests that nobody has to wait for, and cache their results."""

from collections.abc import Hashable
from typing import Final, Protocol

import msgspec
import trio

from node.alerts.local_model.messages import Answer, Completion
from node.core.wakeup import Wakeup
from orca.errors import NotAvailableError

CACHED_MAX: Final = 256
QUEUED_MAX: Final = 64
TIMEOUT_S: Final = 240.0
"""Long, because the model gets only the CPU time that workloads leave."""
RETRY_S: Final = 60.0


class Model(Protocol):
    """The part of `LocalModel` that its users need."""

    @property
    def name(self) -> str:
        """The model's name."""
        ...

    def unavailable_reason(self) -> str:
        """Return why the model cannot be used, or an empty string."""
        ...

    async def complete(self, request: Completion, timeout_s: float) -> Answer:
        """Return the response. Raises NotAvailableError."""
        ...


class Result(msgspec.Struct, frozen=True, kw_only=True):
    """The `log_odds` from `model`, or the `problem`, or neither while it is pending."""

    log_odds: float = 0.0
    model: str = ""
    problem: str = ""
    is_pending: bool = False


class BackgroundCompletions:
    """Requests run one at a time, so that an interactive one waits for at most one. `done` signals each result."""

    def __init__(self, model: Model) -> None:
        self._model = model
        self._results: dict[Hashable, Result] = {}
        self._retry_at: dict[Hashable, float] = {}
        self._send, self._receive = trio.open_memory_channel[tuple[Hashable, Completion]](QUEUED_MAX)
        self.done = Wakeup()

    def result(self, key: Hashable, request: Completion) -> Result:
        """Return the result for `key`. If there is none, queue `request`."""
        known = self._results.pop(key, None)
        if known is not None and not (known.problem and trio.current_time() >= self._retry_at[key]):
            self._results[key] = known
            return known
        self._retry_at.pop(key, None)
        if reason := self._model.unavailable_reason():
            return Result(problem=reason)
        try:
            self._send.send_nowait((key, request))
        except trio.WouldBlock:
            return Result(problem="the model is busy with other alerts")
        return self._store(key, Result(is_pending=True))

    async def log_odds(self, request: Completion) -> float:
        """Wait for the result of `request`. Raises NotAvailableError."""
        while True:
            results_seen = self.done.count
            result = self.result(request, request)
            if result.problem:
                raise NotAvailableError(result.problem)
            if not result.is_pending:
                return result.log_odds
            await self.done.wait(results_seen, TIMEOUT_S)

    async def run(self) -> None:
        """Serve the queue until cancelled."""
        async for key, request in self._receive:
            try:
                answer = await self._model.complete(request, TIMEOUT_S)
            except NotAvailableError as error:
                self._retry_at[key] = trio.current_time() + RETRY_S
                self._store(key, Result(problem=error.message))
            else:
                self._store(key, Result(log_odds=answer.log_odds, model=self._model.name))
            self.done.notify()

    def _store(self, key: Hashable, result: Result) -> Result:
        self._results[key] = result
        while len(self._results) > CACHED_MAX:
            oldest = next(iter(self._results))
            del self._results[oldest]
            self._retry_at.pop(oldest, None)
        return result
