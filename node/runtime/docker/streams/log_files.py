"""Find and parse the files of Docker's `json-file` log driver."""

import itertools
import os
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any, ClassVar, Final

import msgspec

from node.runtime.docker.engine.response_parser import time_ns
from node.runtime.log_files import Lines


class _Entry(msgspec.Struct, gc=False):
    time: str
    log: str = ""
    stream: str = ""


_DECODER: Final = msgspec.json.Decoder(_Entry)


@dataclass(frozen=True)
class DockerLogFiles:
    """The files of the `json-file` driver: `path`, and the older `path.1`, `path.2` and so on."""

    entry_start: ClassVar[bytes] = b'{"log":'
    path: Path
    files_max: int

    @property
    def directory(self) -> Path:
        """See `LogFiles`."""
        return self.path.parent

    def paths(self) -> list[Path]:
        """See `LogFiles`. During a rotation, one name at a time is missing."""
        found: list[Path] = []
        for number in itertools.count():
            if number > len(found) + 1:
                break
            if (path := Path(f"{self.path}.{number}") if number else self.path).exists():
                found.append(path)
        return found

    def may_have_lost_start(self) -> bool:
        """See `LogFiles`."""
        return 1 < self.files_max <= len(self.paths())

    def parse(self, entries: bytes) -> Lines:
        """See `LogFiles`."""
        found = _DECODER.decode_lines(entries)
        return Lines(
            [_time_ms(one.time) for one in found],
            bytes([one.stream == "stderr" for one in found]),
            [one.log.removesuffix("\n").removesuffix("\r") for one in found],
            bytes([not entry.log.endswith("\n") for entry in found]),
        )


def readable_log_files(inspected: dict[str, Any]) -> DockerLogFiles | None:
    """Return the log files of an inspected container, unless this process cannot read them. Blocks."""
    path, settings = inspected.get("LogPath") or "", (inspected.get("HostConfig") or {}).get("LogConfig") or {}
    options = settings.get("Config") or {}
    is_compressed = options.get("compress", "").lower() in {"1", "t", "true"}
    if is_compressed or not path.endswith("-json.log") or not os.access(Path(path).parent, os.R_OK):
        return None  # Podman's files have another name and format
    return DockerLogFiles(Path(path), int(options.get("max-file", 1)))


def _time_ms(text: str) -> int:
    if len(text) > 23 and text[-1] == "Z":
        return _second_ms(text[:19]) + int(text[20:23])
    return time_ns(text) // 10**6


@lru_cache(maxsize=64)
def _second_ms(text: str) -> int:
    return time_ns(text) // 10**6
