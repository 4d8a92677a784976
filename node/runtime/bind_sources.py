"""Resolve the host paths of bind mounts without following a link that a workload has planted.

An operator's links are followed. One inside a directory that a workload can write to is followed only as long as the
result stays in that directory. The node records each such directory before it is first mounted, and keeps the record,
because a link outlives the replica, the service and the daemon.
"""

import hashlib
import os
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from pathlib import Path

import trio

from node.runtime.volume_directory import write_durably
from orca.errors import ConflictError
from orca.host import safe_paths
from orca.model.spec.service import MountKind, ServiceSpec


def writable_paths(spec: ServiceSpec) -> list[str]:
    """Return the host paths that the replicas of `spec` can write to."""
    paths = (
        one.source if one.kind is MountKind.BIND else one.options and one.options.bound_path
        for one in spec.mounts
        if not one.read_only
    )
    return [path for path in paths if path]


class BindSources:
    """The bind sources of the node with the data directory `data`.

    `others` returns more directories that workloads can write to, such as those of containers that are not replicas.
    """

    def __init__(self, data: Path, others: Callable[[], Awaitable[Iterable[str]]] | None = None) -> None:
        self._records = data / "writable-binds"
        self._wasm_volumes = data / "volumes"
        self._others = others
        self._recording = trio.Lock()

    async def record(self, spec: ServiceSpec) -> None:
        """Record the directories that a replica of `spec` is about to get write access to. Raises ConflictError."""
        for path in writable_paths(spec):
            real = await self.resolve(path)
            try:
                async with self._recording:
                    await trio.to_thread.run_sync(self._record, real)
            except OSError as error:
                raise ConflictError(f"cannot record the bind source {path}: {error}") from error

    async def resolve(self, path: str, *, is_strict: bool = False) -> Path:
        """Return `path` without links. Raises ConflictError.

        Docker follows every link, and Compose projects rely on that. Unless `is_strict`, a link is therefore the
        operator's if it is older than the record of its directory.
        """
        try:
            real = await trio.to_thread.run_sync(safe_paths.resolve, Path(path), _never, abandon_on_cancel=True)
            if real == Path(path):
                return real
            others = await self._others() if is_strict and self._others is not None else ()
            return await trio.to_thread.run_sync(self._resolve, Path(path), others, is_strict, abandon_on_cancel=True)
        except safe_paths.UntrustedLinkError as error:
            message = f"cannot use bind source {path}: {error.strerror}; remove the link, or mount its target instead"
            raise ConflictError(message) from error
        except OSError as error:
            raise ConflictError(f"cannot use bind source {path}: {error}") from error

    def _record(self, directory: Path) -> None:
        record = self._records / hashlib.sha256(bytes(directory)).hexdigest()
        if not record.exists():
            self._records.mkdir(mode=0o700, exist_ok=True)
            write_durably(record, bytes(directory))

    def _resolve(self, path: Path, others: Iterable[str], is_strict: bool) -> Path:
        writable = [
            (Path(os.fsdecode(one.read_bytes())), one.stat().st_mtime_ns) for one in self._records.glob("?" * 64)
        ]
        writable += [(one, 0) for one in (*map(Path, others), *self._wasm_volumes.glob("*/*"))]
        since_ns: dict[tuple[int, int], int] = {}
        for directory, at_ns in sorted(writable, key=lambda one: -one[1]):
            with suppress(OSError):  # it is gone, or on another node
                since_ns[_identity(directory)] = 0 if is_strict else at_ns

        def could_plant(directory: Path, link: os.stat_result) -> bool:
            since = 0 if directory.match("volumes/*/_data") else since_ns.get(_identity(directory))  # the engine's
            return since is not None and link.st_ctime_ns >= since

        return safe_paths.resolve(path, could_plant)


def _never(_directory: Path, _link: os.stat_result) -> bool:
    return False


def _identity(directory: Path) -> tuple[int, int]:
    status = directory.stat()
    return status.st_dev, status.st_ino
