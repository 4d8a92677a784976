"""Exchange the keys with which gates admit each other's links."""

import secrets
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
import trio

from node.core.tasks.wakeup import Wakeup
from node.mesh.driver import Mesh
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc
from node.mesh.stream_purpose import Purpose
from node.runtime.volume_directory import write_durably
from orca.errors import OrcaError
from orca.model.ids import NodeId

KEY_BYTES: Final = 32
TIMEOUT_S: Final = 2.0
RETRY_S: Final = 2.0
REFRESH_S: Final = 30.0
"""A key changes only if its file is lost."""


class PeerKeys:
    """The client and server of `Purpose.GATE`. In `known`, the key of a node that has not given one is empty."""

    def __init__(self, mesh: Mesh, path: Path, on_change: Callable[[], None]) -> None:
        self._path = path
        self._on_change = on_change
        self._own = b""
        self.known: dict[NodeId, bytes] = {}
        self._wanted: Collection[NodeId] = ()
        self._wanted_changed = Wakeup()

        read_request = reader(msgspec.msgpack.Decoder(None), "request for a gate's key")
        read_response = reader(msgspec.msgpack.Decoder(bytes), "gate's key")
        self.rpc: Rpc[None, bytes] = Rpc(
            mesh, Purpose.GATE, self._respond, read_request, read_response, timeout_s=TIMEOUT_S
        )

    def own(self) -> bytes:
        """Return this node's key. It is stored, because a gate whose daemon is down could not learn a new one."""
        if not self._own:
            with suppress(OSError):
                self._own = self._path.read_bytes()
        if len(self._own) != KEY_BYTES:
            self._own = secrets.token_bytes(KEY_BYTES)
            with suppress(OSError):  # on a full disk, the key lasts as long as this daemon
                self._path.parent.mkdir(mode=0o700, exist_ok=True)
                write_durably(self._path, self._own)
        return self._own

    def want(self, nodes: Collection[NodeId]) -> None:
        """Say whose keys are needed."""
        if nodes != self._wanted:
            self._wanted = nodes
            self._wanted_changed.notify()

    async def run(self) -> None:
        """Fetch the wanted keys until cancelled."""
        while True:
            heard = self._wanted_changed.count
            async with trio.open_nursery() as nursery:
                for node in self._wanted:
                    nursery.start_soon(self._fetch, node)

            has_all = all(self.known.get(node) for node in self._wanted)
            await self._wanted_changed.wait(heard, REFRESH_S if has_all else RETRY_S)

    async def _fetch(self, node: NodeId) -> None:
        try:
            key = await self.rpc.call(node, None)
        except OrcaError:  # its daemon is down
            key = self.known.get(node, b"")
        if key != self.known.get(node):
            self.known[node] = key
            self._on_change()

    async def _respond(self, _peer: NodeId, _request: None) -> bytes:
        return self.own()
