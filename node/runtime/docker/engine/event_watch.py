"""Watch the engine's event stream and check that the engine is responsive."""

from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, Final

import msgspec
import trio

from node.runtime.docker.engine.connection import Engine
from node.runtime.docker.engine.response_parser import EngineEvent, ListedContainer, read_event, read_listing
from node.runtime.docker.engine.stream_frames import JsonLines
from node.runtime.docker.errors import DockerApiError
from orca.errors import RuntimeUnavailableError

PING_INTERVAL_S: Final = 2.0
PING_TIMEOUT_S: Final = 2.5
"""Adds up to 4.5 s with the interval, so a hung engine is detected within the promised 5 s."""
SLOW_PING_TIMEOUT_S: Final = 30.0
"""The longest that an engine on a starved host is given."""
LATENCIES_KEPT: Final = 8
LATENCY_MARGIN: Final = 4

CONNECT_TIMEOUT_S: Final = 4.5
SYNC_TIMEOUT_S: Final = 30.0
ACTIONS: Final = ("create", "start", "die", "kill", "oom", "destroy", "died", "remove")
"""The last two are what Podman calls `die` and `destroy` in a filter."""


class EngineLostError(Exception):
    """The connection was lost; `is_hung` if the engine accepts connections but does not respond."""

    def __init__(self, reason: str, *, is_hung: bool = False) -> None:
        super().__init__(reason)
        self.reason = reason
        self.is_hung = is_hung


class EngineWatch:
    """Follows the events of the containers that match `labels`."""

    def __init__(self, engine: Engine, labels: list[str]) -> None:
        self._engine = engine
        self._labels = labels
        self.last_activity_at = 0.0
        self._latencies: deque[float] = deque([0.0, 0.0], maxlen=LATENCIES_KEPT)

    def note_activity(self) -> None:
        """Record that the engine has just shown progress on another connection."""
        self.last_activity_at = trio.current_time()

    @property
    def _ping_timeout_s(self) -> float:
        """The timeout grows once two recent responses were slow. A single one may have been a hang that ended."""
        usual_s = sorted(self._latencies)[-2]
        return min(SLOW_PING_TIMEOUT_S, max(PING_TIMEOUT_S, LATENCY_MARGIN * usual_s))

    async def connect(self) -> Any:
        """Wait for the engine, however slow it is, and return its version. Raises RuntimeUnavailableError."""
        await self.ping(SLOW_PING_TIMEOUT_S)
        asked_at = trio.current_time()
        version = await self._engine.get_json("/version", timeout_s=SLOW_PING_TIMEOUT_S)
        self._latencies.append(trio.current_time() - asked_at)
        return version

    async def list_containers(self) -> tuple[ListedContainer, ...]:
        """Return all matching containers, in any state. Remove those that can be neither inspected nor run."""
        filters = msgspec.json.encode({"label": self._labels}).decode()
        target = self._engine.target("/containers/json", {"all": "1", "filters": filters})
        listed = read_listing(await self._engine.get_json(target, timeout_s=SYNC_TIMEOUT_S))
        return tuple(filter(None, [one if one.is_running else await self._inspected(one) for one in listed]))

    async def _inspected(self, entry: ListedContainer) -> ListedContainer | None:
        """The list may show a running container as stopped; see `running_containers`."""
        target = self._engine.target(f"/containers/{entry.container}/json")
        try:
            reply = await self._engine.get_json(target, timeout_s=SYNC_TIMEOUT_S)
        except DockerApiError as refusal:  # usually, it was removed after it was listed
            return None if refusal.has_lost_layers() and await self._remove(entry) else entry
        return msgspec.structs.replace(entry, is_running=bool(reply["State"].get("Running")))

    async def _remove(self, entry: ListedContainer) -> bool:
        """The engine keeps the container's volumes, and refuses if it runs."""
        target = self._engine.target(f"/containers/{entry.container}")
        try:
            async with self._engine.exchange("DELETE", target, head_timeout_s=SYNC_TIMEOUT_S):
                return True
        except DockerApiError:
            return False

    async def follow(
        self, synced: Callable[[tuple[ListedContainer, ...]], None], handle: Callable[[EngineEvent], Awaitable[None]]
    ) -> None:
        """Pass the container list to `synced` and then each event to `handle`, until the engine is lost.

        Raises EngineLostError, or RuntimeUnavailableError if the engine is unreachable.
        """
        filters = {"type": ["container"], "event": list(ACTIONS), "label": self._labels}
        target = self._engine.target("/events", {"filters": msgspec.json.encode(filters).decode()})
        reader = JsonLines()
        async with self._engine.exchange("GET", target, head_timeout_s=SLOW_PING_TIMEOUT_S) as exchange:
            # Open the stream before listing, so that no event is missed in between.
            synced(await self.list_containers())
            self.last_activity_at = trio.current_time()
            lost: list[EngineLostError] = []
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._ping_loop, lost, nursery.cancel_scope)
                try:
                    while (chunk := await exchange.receive()) is not None:
                        self.last_activity_at = trio.current_time()
                        for line in reader.feed(chunk):
                            event = read_event(line)
                            if event is not None:
                                await handle(event)
                    lost.append(EngineLostError("the event stream closed"))
                except RuntimeUnavailableError as error:
                    lost.append(EngineLostError(error.message))
                except ValueError as error:
                    lost.append(EngineLostError(f"invalid event stream: {error}"))
                nursery.cancel_scope.cancel()
            if lost:
                raise lost[0]

    async def _ping_loop(self, lost: list[EngineLostError], scope: trio.CancelScope) -> None:
        while True:
            await trio.sleep_until(self.last_activity_at + PING_INTERVAL_S)
            asked_at = trio.current_time()
            if asked_at < self.last_activity_at + PING_INTERVAL_S:
                continue
            try:
                await self.ping(self._ping_timeout_s)
            except RuntimeUnavailableError as error:
                # Any activity proves it is alive: a busy engine may just be slow to handle the ping.
                if self.last_activity_at < asked_at:
                    self._latencies.append(trio.current_time() - asked_at)
                    lost.append(EngineLostError(error.message, is_hung=True))
                    scope.cancel()
                    return
            else:
                self.last_activity_at = trio.current_time()
                self._latencies.append(self.last_activity_at - asked_at)

    async def ping(self, timeout_s: float) -> None:
        """Ping the engine. Raises RuntimeUnavailableError if it does not respond within `timeout_s`."""
        with trio.move_on_after(timeout_s) as scope:
            try:
                async with self._engine.exchange(
                    "GET", "/_ping", headers=(("connection", "close"),), head_timeout_s=timeout_s
                ) as exchange:
                    await exchange.receive_all()
            except DockerApiError:
                return  # An error is still a response; real requests will report what is wrong.
        if scope.cancelled_caught:
            raise RuntimeUnavailableError(f"no response to a ping within {timeout_s:g} s")
