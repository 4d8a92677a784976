"""Ask every live node for the recent requests of some services."""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import Final

import msgspec
import trio
from msgspec.structs import replace

from node.alerts.diagnosis.impact.measurement import Traffic, measure
from node.core.monitoring.traffic_report import RecentRequests
from node.core.secrets.redaction import without_secrets
from node.mesh.driver import Mesh
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc
from node.mesh.stream_purpose import Purpose
from orca.errors import OrcaError
from orca.model.ids import NodeId, ServiceId

TIMEOUT_S: Final = 1.0
CACHE_S: Final = 3.0
SERVICES_MAX: Final = 200
"""The services in one request, which bounds the response. The next evaluation asks for those that are left."""

type _Request = tuple[ServiceId, ...]
type _Response = dict[ServiceId, RecentRequests]
_read_request: Final = reader(msgspec.msgpack.Decoder(_Request), "traffic request")
_read_response: Final = reader(msgspec.msgpack.Decoder(_Response), "traffic response")


class TrafficReader:
    """`local` returns this node's requests. `secrets` returns a service's secret values, or raises OrcaError."""

    def __init__(
        self,
        mesh: Mesh,
        local: Callable[[ServiceId], RecentRequests],
        secrets: Callable[[ServiceId], Sequence[str]],
    ) -> None:
        self._local = local
        self._secrets = secrets
        self._rpc = Rpc(mesh, Purpose.TRAFFIC, self._report, _read_request, _read_response, timeout_s=TIMEOUT_S)
        self.serve = self._rpc.serve
        self._cache: dict[ServiceId, tuple[float, Traffic]] = {}

    async def read(
        self, services: Sequence[ServiceId], nodes: Collection[NodeId], now_ms: int
    ) -> dict[ServiceId, Traffic]:
        """Return the traffic of `services` on `nodes`."""
        now = trio.current_time()
        self._cache = {service: entry for service, entry in self._cache.items() if now - entry[0] < CACHE_S}
        found = {service: self._cache[service][1] for service in services if service in self._cache}

        missing = tuple(service for service in services if service not in found)[:SERVICES_MAX]
        responses = await self._rpc.call_all(nodes, missing) if missing else {}
        for service in missing:
            traffic = measure([response[service] for response in responses.values() if service in response], now_ms)
            paths = self._redacted(service, traffic.failing_paths)
            found[service] = replace(traffic, failing_paths=paths, uncounted_nodes=len(nodes) - len(responses))
            self._cache[service] = (trio.current_time(), found[service])
        return found

    async def _report(self, _peer: NodeId, services: _Request) -> _Response:
        return {service: self._local(service) for service in services}

    def _redacted(self, service: ServiceId, paths: tuple[str, ...]) -> tuple[str, ...]:
        """Remove the secrets that look like words. The proxy has already masked every other kind."""
        secrets: Sequence[str] = ()
        if paths:
            with suppress(OrcaError):  # this node cannot decrypt them, and then sends no paths in notifications
                secrets = self._secrets(service)
        return tuple(without_secrets(path, secrets) for path in paths)
