"""Read and write a container's files through the engine, so that its image needs no tar or shell."""

import base64
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from typing import Final

import msgspec

from node.runtime.docker.container_state_record import Record
from node.runtime.docker.engine.connection import Engine, Exchange, deadline
from node.runtime.docker.errors import DockerApiError, as_error
from orca.errors import InvalidRequestError, NotFoundError, OrcaError
from orca.model.ids import AllocationId
from orca.model.replicas.paths import TAR, ReplicaPath, ReplicaPathKind

SILENCE_MAX_S: Final = 120.0
WRITE_TIMEOUT_S: Final = 24 * 3600.0
_GO_DIRECTORY, _GO_SYMLINK = 1 << 31, 1 << 27


class _Stat(msgspec.Struct, rename="camel"):
    mode: int
    link_target: str = ""


class ContainerFiles:
    """The files of this node's containers. `find` raises InstanceNotFoundError for a replica without one."""

    def __init__(self, engine: Engine, find: Callable[[AllocationId], Record]) -> None:
        self._engine = engine
        self._find = find

    async def stat(self, allocation: AllocationId, path: str) -> ReplicaPath:
        """Return what is at `path`, without following a final symbolic link."""
        try:
            async with self._engine.exchange("HEAD", self._target(allocation, path)) as exchange:
                header = exchange.headers[b"x-docker-container-path-stat"]
        except DockerApiError as refusal:
            if refusal.status == 404:
                return ReplicaPath(kind=ReplicaPathKind.MISSING)
            raise InvalidRequestError(
                f"cannot access {path} in replica {allocation}", hint="check that its parents are directories"
            ) from refusal
        stat = msgspec.json.decode(base64.b64decode(header), type=_Stat)
        if stat.mode & _GO_SYMLINK:
            return ReplicaPath(kind=ReplicaPathKind.SYMLINK, link_target=stat.link_target)
        return ReplicaPath(kind=ReplicaPathKind.DIRECTORY if stat.mode & _GO_DIRECTORY else ReplicaPathKind.FILE)

    @asynccontextmanager
    async def read(self, allocation: AllocationId, path: str) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream `path` as a tar archive whose top-level entry has its base name."""
        try:
            async with (
                self._engine.exchange("GET", self._target(allocation, path), head_timeout_s=SILENCE_MAX_S) as exchange,
                aclosing(_chunks(exchange, path)) as chunks,
            ):
                yield chunks
        except DockerApiError as refusal:
            raise _error(refusal, f"read {path} in replica {allocation}") from refusal

    async def write(self, allocation: AllocationId, directory: str, tar: AsyncIterator[bytes]) -> None:
        """Extract `tar` into `directory`. A directory never replaces a file, nor a file a directory."""
        target = self._target(allocation, directory, noOverwriteDirNonDir="true")
        headers = (("content-type", TAR),)
        try:
            async with self._engine.upload(target, tar, headers, timeout_s=WRITE_TIMEOUT_S, method="PUT") as exchange:
                await exchange.receive_all()
        except DockerApiError as refusal:
            raise _error(refusal, f"write to {directory} in replica {allocation}") from refusal

    def _target(self, allocation: AllocationId, path: str, **query: str) -> str:
        return self._engine.target(f"/containers/{self._find(allocation).container}/archive", {"path": path, **query})


async def _chunks(exchange: Exchange, path: str) -> AsyncGenerator[bytes]:
    while True:
        with deadline(SILENCE_MAX_S, f"Docker sent no data for {path}"):
            chunk = await exchange.receive_many()
        if chunk is None:
            return
        yield chunk


def _error(refusal: DockerApiError, task: str) -> OrcaError:
    if refusal.status == 404 and not refusal.is_missing_container():
        return NotFoundError(f"cannot {task}: no such file or directory")
    if refusal.status in {400, 403} or "read-only" in refusal.message:
        return InvalidRequestError(f"cannot {task}: {refusal.message}")
    return as_error(refusal, task)
