"""Files with the logs of replaced replicas: one per replica, in JSON Lines, with a `KeptLog` as the first line.

All methods block. Files are not synced, so that a rollout never waits for the disk; a damaged line is skipped.
"""

import contextlib
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from node.workloads.previous_logs.retention import REPLICA_BYTES_MAX, KeptLog
from orca.errors import UNREADABLE
from orca.model.ids import AllocationId
from orca.model.units import WallMs

_SUFFIX: Final = ".jsonl"
_HEADER_BYTES_MAX: Final = 4096


class KeptLine(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One line of output. `redacted` is set if it contains a secret."""

    at_ms: WallMs
    stream: str
    text: str
    redacted: str | None = None


class LogFiles:
    """The stored logs in `directory`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def scan(self) -> list[KeptLog]:
        """Return the stored logs, and delete files that are incomplete or damaged."""
        found = []
        for path in self._directory.glob("*"):
            with contextlib.suppress(OSError):
                log = _header(path)
                if log is not None and path.name == log.allocation + _SUFFIX:
                    found.append(log)
                else:
                    path.unlink()
        return found

    def write(self, log: KeptLog, lines: Sequence[KeptLine]) -> KeptLog:
        """Store the last of `lines` that fit the size limit, and return `log` with their size. Raises OSError."""
        encoded: list[bytes] = []
        size_bytes = 0
        for line in reversed(lines):
            one = msgspec.json.encode(line) + b"\n"
            if size_bytes + len(one) > REPLICA_BYTES_MAX:
                break
            encoded.append(one)
            size_bytes += len(one)
        log = msgspec.structs.replace(log, size_bytes=size_bytes)
        self._directory.mkdir(mode=0o700, exist_ok=True)
        path = self._path(log.allocation)
        partial = path.with_suffix(".part")
        try:
            partial.touch(mode=0o600)
            partial.write_bytes(b"".join((msgspec.json.encode(log), b"\n", *reversed(encoded))))
            partial.replace(path)
        finally:
            partial.unlink(missing_ok=True)
        return log

    def read(self, allocation: AllocationId) -> list[KeptLine]:
        """Return the readable lines of a log; none if it has been deleted."""
        found = []
        with contextlib.suppress(OSError):
            for line in self._path(allocation).read_bytes().splitlines()[1:]:
                with contextlib.suppress(*UNREADABLE):
                    found.append(msgspec.json.decode(line, type=KeptLine))
        return found

    def delete(self, allocations: Iterable[AllocationId]) -> None:
        """Delete logs. One that cannot be deleted now is found again by the next `scan`."""
        for allocation in allocations:
            with contextlib.suppress(OSError):
                self._path(allocation).unlink()

    def _path(self, allocation: AllocationId) -> Path:
        return self._directory / (allocation + _SUFFIX)


def _header(path: Path) -> KeptLog | None:
    with path.open("rb") as file:
        try:
            return msgspec.json.decode(file.readline(_HEADER_BYTES_MAX), type=KeptLog)
        except UNREADABLE:
            return None
