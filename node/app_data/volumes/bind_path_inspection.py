"""Inspect the bind paths and Docker volumes of a deploy on every live node."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from node.app_data.volumes.mounts import EngineVolumes
from node.mesh.driver import Mesh
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc
from node.mesh.stream_purpose import Purpose
from node.runtime.bind_source_inspection import PathInfo, PathKind, inspect_path
from orca.errors import OrcaError
from orca.model.ids import NodeId, ProjectName

TIMEOUT_S: Final = 5.0
type Findings = dict[NodeId, dict[str, PathInfo]]
"""By node, then by key: a host path, `PROJECT/VOLUME` or the exact name of a Docker volume.

A node that did not respond is absent, and so are the volumes of a node whose engine did not.
"""

_read_request: Final = reader(msgspec.msgpack.Decoder(list[str]), "bind paths")
_read_response: Final = reader(msgspec.msgpack.Decoder(dict[str, PathInfo]), "states of bind paths")


class PathSurvey:
    """Survey server and client. `others` returns the other live nodes."""

    def __init__(
        self, node: NodeId, mesh: Mesh, others: Callable[[], Iterable[NodeId]], engine: EngineVolumes | None
    ) -> None:
        self._engine = engine
        self._node = node
        self._others = others
        self._rpc = Rpc(mesh, Purpose.STORAGE, self._inspect_all, _read_request, _read_response, timeout_s=TIMEOUT_S)
        self.serve = self._rpc.serve

    async def run(self, paths: Sequence[str]) -> Findings:
        """Return the state of `paths` on every node that responds in time."""
        return await self._rpc.call_all((self._node, *self._others()), list(paths))

    async def _inspect_all(self, _peer: NodeId, keys: list[str]) -> dict[str, PathInfo]:
        found = {key: await inspect_path(key) for key in keys if key.startswith("/") and "\0" not in key}
        with suppress(OrcaError):
            for key in (key for key in keys if not key.startswith("/")):
                found[key] = PathInfo(kind=PathKind.DIRECTORY if await self._has_volume(key) else PathKind.MISSING)
        return found

    async def _has_volume(self, key: str) -> bool:
        if self._engine is None:
            return False
        project, mark, volume = key.partition("/")
        return await (self._engine.has(ProjectName(project), volume) if mark else self._engine.exists(key))
