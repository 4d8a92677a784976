"""Tell a container that finished from one that was stopped: a server exits with 0 on SIGTERM too."""

from typing import Any, Final

import msgspec

from node.runtime.docker.engine.connection import Engine, deadline
from node.runtime.docker.engine.response_parser import time_ns
from node.runtime.docker.engine.stream_frames import JsonLines
from node.runtime.docker.errors import DockerApiError, as_error
from node.runtime.docker.ownership import LABEL_ALLOCATION
from orca.errors import InstanceNotFoundError
from orca.model.ids import AllocationId

_TIMEOUT_S: Final = 10.0


class ExitHistory:
    """Reads the engine's own records, which also cover the time when the agent was not running."""

    def __init__(self, engine: Engine, labels: list[str]) -> None:
        self._engine = engine
        self._labels = labels

    async def was_interrupted(self, allocation: AllocationId) -> bool:
        """Return whether the last run was signalled through Docker, or ended before the engine last started."""
        try:
            return await self._was_interrupted(allocation)
        except DockerApiError as refusal:
            raise as_error(refusal, f"find out why replica {allocation} exited") from refusal

    async def _was_interrupted(self, allocation: AllocationId) -> bool:
        filters = msgspec.json.encode({"label": [*self._labels, f"{LABEL_ALLOCATION}={allocation}"]}).decode()
        listed = await self._get("/containers/json", {"all": "1", "filters": filters})
        if not listed:
            raise InstanceNotFoundError(f"Docker has no container for replica {allocation} on this node")
        container = listed[0]["Id"]
        state = (await self._get(f"/containers/{container}/json"))["State"]
        actions = await self._actions_since(container, time_ns(state["StartedAt"]))
        if actions & {"kill", "stop"}:
            return True
        # The engine keeps only its latest events, in memory: either they were pushed out, or it has restarted.
        return "die" not in actions and not await self._has_run_since(time_ns(state["FinishedAt"]))

    async def _actions_since(self, container: str, since_ns: int) -> set[str]:
        # The engine's own clock: a later `until` would make it wait.
        until_ns = time_ns((await self._get("/info"))["SystemTime"])
        filters = msgspec.json.encode({"container": [container], "event": ["kill", "stop", "die"]}).decode()
        query = {"since": _timestamp(min(since_ns, until_ns)), "until": _timestamp(until_ns), "filters": filters}
        with deadline(_TIMEOUT_S, "Docker did not list its events"):
            async with self._engine.exchange("GET", self._engine.target("/events", query)) as exchange:
                return {str(event.get("Action")) for event in JsonLines().feed(await exchange.receive_all())}

    async def _has_run_since(self, at_ns: int) -> bool:
        """The engine recreates its default network at every start that stops containers."""
        networks = await self._get("/networks", {"filters": '{"type": ["builtin"]}'})
        return any(one["Name"] == "bridge" and time_ns(one["Created"]) < at_ns for one in networks)

    async def _get(self, path: str, query: dict[str, str] | None = None) -> Any:
        return await self._engine.get_json(self._engine.target(path, query), timeout_s=_TIMEOUT_S)


def _timestamp(at_ns: int) -> str:
    return f"{at_ns // 10**9}.{at_ns % 10**9:09}"
