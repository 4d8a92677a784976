"""Run `docker` SDK calls in worker threads, with concurrency limits, per-object ordering and timeouts."""

import threading
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import outcome
import trio

from node.runtime.docker.errors import DockerApiError
from orca.errors import RuntimeUnavailableError

if TYPE_CHECKING:
    import docker


QUERY_TIMEOUT_S: Final = 15.0
CHANGE_TIMEOUT_S: Final = 120.0
"""Enough for one create or start on a host that is starting fifty containers."""

IDLE_CLIENTS_MAX: Final = 8
QUERIES_MAX: Final = 8
STOPS_MAX: Final = 32
"""Stops mostly wait for the workload, so many can run concurrently."""


@dataclass
class _Limiters:
    """The concurrency limiters; replaced after an engine hang, abandoning the slots of stuck threads."""

    query: trio.CapacityLimiter
    change: trio.CapacityLimiter
    end: trio.CapacityLimiter


@dataclass
class _ObjectLock:
    """A lock that serializes changes to one engine object."""

    free: trio.Semaphore = field(default_factory=lambda: trio.Semaphore(1))
    users: int = 0


@dataclass(eq=False)
class _Job[T]:
    """A change, which is cancelled with its caller while queued but runs to completion once started."""

    name: str
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    done: trio.Event = field(default_factory=trio.Event)
    is_queued: bool = True
    result: outcome.Outcome[T] | None = None


class SdkPool:
    """A pool of SDK clients, each used by one thread at a time because `requests` sessions are not thread-safe."""

    def __init__(self, url: str, changes_max: int) -> None:
        self._url = url
        self._changes_max = changes_max
        self._limiters = self._new_limiters()
        self._turns: dict[str, _ObjectLock] = {}
        self._waiting: set[trio.CancelScope] = set()
        self._nursery: trio.Nursery | None = None
        self._lock = threading.Lock()
        self._idle: list[docker.APIClient] = []
        self._generation = 0
        self.api_version = ""
        self.down_reason = "the node has not connected to it yet"
        self.counts: Counter[str] = Counter()
        """Call counts by name, for benchmarks."""

    def _new_limiters(self) -> _Limiters:
        return _Limiters(
            query=trio.CapacityLimiter(QUERIES_MAX),
            change=trio.CapacityLimiter(self._changes_max),
            end=trio.CapacityLimiter(STOPS_MAX),
        )

    def open(self, nursery: trio.Nursery, api_version: str) -> None:
        """Mark the engine as available; changes run in `nursery`."""
        self._nursery = nursery
        self.api_version = api_version
        self.down_reason = ""

    def close(self, reason: str) -> None:
        """Mark the engine as unavailable, failing all pending and new calls."""
        self.down_reason = reason
        self._limiters = self._new_limiters()
        with self._lock:
            self._generation += 1
            stale, self._idle = self._idle, []
        for client in stale:
            client.close()
        for scope in tuple(self._waiting):
            scope.cancel()

    def require_open(self) -> None:
        """Raise RuntimeUnavailableError if the engine is unavailable."""
        if self.down_reason:
            raise self._unavailable()

    def _unavailable(self) -> RuntimeUnavailableError:
        return RuntimeUnavailableError(
            f"Docker is not available: {self.down_reason or 'the connection was interrupted'}"
        )

    @asynccontextmanager
    async def interruptible(self) -> AsyncIterator[None]:
        """Abort the block with RuntimeUnavailableError if the engine becomes unavailable."""
        self.require_open()
        scope = trio.CancelScope()
        self._waiting.add(scope)
        try:
            with scope:
                yield
        finally:
            self._waiting.discard(scope)
        if scope.cancelled_caught:
            raise self._unavailable()

    async def query[T](self, name: str, call: Callable[[docker.APIClient], T]) -> T:
        """Run a read-only call and return its result."""
        self.counts[name] += 1
        found: list[T] = []
        async with self.interruptible():
            work = partial(self._work, call, QUERY_TIMEOUT_S, self._generation)
            found.append(await trio.to_thread.run_sync(work, limiter=self._limiters.query, abandon_on_cancel=True))
        return found[0]

    async def change[T](self, name: str, turn: str, call: Callable[[docker.APIClient], T]) -> T:
        """Run a mutating call and return its result; calls with the same `turn` key are serialized."""
        return await self._run_serialized(_Job(name=name), turn, call, self._limiters.change)

    async def end[T](self, name: str, turn: str, call: Callable[[docker.APIClient], T]) -> T:
        """Like `change`, for stops and removals, which must not queue behind starts."""
        return await self._run_serialized(_Job(name=name), turn, call, self._limiters.end)

    async def _run_serialized[T](
        self, job: _Job[T], turn: str, call: Callable[[docker.APIClient], T], lane: trio.CapacityLimiter
    ) -> T:
        self.require_open()
        assert self._nursery is not None, "calls were opened without a nursery"
        self.counts[job.name] += 1
        work = partial(self._work, call, CHANGE_TIMEOUT_S, self._generation)
        self._nursery.start_soon(self._perform, job, turn, work, lane)
        try:
            async with self.interruptible():
                await job.done.wait()
        finally:
            if job.is_queued:
                job.scope.cancel()
        if job.result is None:
            raise self._unavailable()
        return job.result.unwrap()

    async def _perform[T](
        self, job: _Job[T], turn_name: str, work: Callable[[], T], lane: trio.CapacityLimiter
    ) -> None:
        turn = self._turns.setdefault(turn_name, _ObjectLock())
        turn.users += 1
        try:
            with job.scope:
                async with turn.free, _held(lane, job):
                    # No longer cancellable: the thread cannot be stopped, and the lock must be held until it ends.
                    job.is_queued = False
                    job.result = await trio.to_thread.run_sync(
                        partial(outcome.capture, work), limiter=trio.CapacityLimiter(1), abandon_on_cancel=True
                    )
        finally:
            job.is_queued = False
            job.done.set()
            turn.users -= 1
            if turn.users == 0:
                self._turns.pop(turn_name, None)

    def _work[T](self, call: Callable[[docker.APIClient], T], timeout_s: float, generation: int) -> T:
        """Run one call in a worker thread. Raises DockerApiError or RuntimeUnavailableError."""
        import docker.errors
        import requests.exceptions

        client = self._take_client()
        is_sound = False
        try:
            client.timeout = timeout_s  # type: ignore[assignment]
            result = call(client)
            is_sound = True
            return result
        except docker.errors.APIError as error:
            is_sound = True
            raise DockerApiError(
                error.status_code or 500, _explanation_text(error.explanation) or str(error)
            ) from error
        except (requests.exceptions.RequestException, docker.errors.DockerException, OSError) as error:
            raise RuntimeUnavailableError(f"Docker at {self._url} is not responding: {error}") from error
        finally:
            with self._lock:
                is_kept = is_sound and generation == self._generation and len(self._idle) < IDLE_CLIENTS_MAX
                if is_kept:
                    self._idle.append(client)
            if not is_kept:
                client.close()

    def _take_client(self) -> docker.APIClient:
        from node.runtime.docker.engine.sdk_client import make_client

        with self._lock:
            if self._idle:
                return self._idle.pop()
        return make_client(self._url, self.api_version)


@asynccontextmanager
async def _held(lane: trio.CapacityLimiter, holder: object) -> AsyncIterator[None]:
    await lane.acquire_on_behalf_of(holder)
    try:
        yield
    finally:
        lane.release_on_behalf_of(holder)


def _explanation_text(explanation: Any) -> str:
    if isinstance(explanation, bytes):
        return explanation.decode(errors="replace")
    return str(explanation or "")
