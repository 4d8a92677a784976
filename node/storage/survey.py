"""Ask every living node what it has at the bind paths of a deploy."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final, TypeAlias

import msgspec
import trio

from node.mesh.driver import Mesh
from node.mesh.frames import FrameStream
from node.mesh.purpose import Purpose
from node.mesh.said import reader
from node.runtime.host_paths import PathInfo, inspect_path
from orca.errors import OrcaError
from orca.model.ids import NodeId

TIMEOUT_S: Final = 5.0
Findings: TypeAlias = dict[NodeId, dict[str, PathInfo]]
"""By node, then by path. A node that did not respond is absent."""

_read_request: Final = reader(msgspec.msgpack.Decoder(list[str]), "bind paths")
_read_response: Final = reader(msgspec.msgpack.Decoder(dict[str, PathInfo]), "states of bind paths")


class PathSurvey:
    """Both ends of the exchange. `others` lists the living nodes except this one."""

    def __init__(self, node: NodeId, mesh: Mesh, others: Callable[[], Iterable[NodeId]]) -> None:
        self._node = node
        self._mesh = mesh
        self._others = others

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Respond to one request."""
        with trio.move_on_after(TIMEOUT_S):
            paths = _read_request(await frames.receive(), peer)
            await frames.send((msgspec.msgpack.encode(await _inspect_all(paths)),))

    async def run(self, paths: Sequence[str]) -> Findings:
        """The state of `paths` on every node that responds in time."""
        findings: Findings = {}

        async def ask(node: NodeId) -> None:
            with suppress(OrcaError):  # the caller reports which nodes are absent
                async with self._mesh.connect(node, Purpose.STORAGE) as frames:
                    await frames.send((msgspec.msgpack.encode(paths),))
                    findings[node] = _read_response(await frames.receive(), node)

        with trio.move_on_after(TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                for node in self._others():
                    nursery.start_soon(ask, node)
                findings[self._node] = await _inspect_all(paths)
        return findings


async def _inspect_all(paths: Iterable[str]) -> dict[str, PathInfo]:
    return {path: await inspect_path(path) for path in paths if "\0" not in path}
