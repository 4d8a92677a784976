"""Decide which of a container's own files are data. Never blocks.

Nearly every container writes something to its own file system. A file counts as data unless there is evidence that the
app can do without it:

- It is empty, as a lock is.
- Its place or its name says so, by the Filesystem Hierarchy Standard or by a common convention.
- It is the image's own, and only its owner or its permissions have changed.
- It is configuration that a start has written: a file in /etc that is no secret.
- A start has written it again, although the container had the files of its predecessor. A first start proves nothing,
  because it may have generated a key.
"""

import posixpath
import re
from collections import Counter
from collections.abc import Iterable
from typing import Final, NamedTuple

from node.runtime.docker.container.own_files import OwnFile
from orca.model.replicas.own_files import MOVED_BYTES_MAX
from orca.model.units import WallMs

DIRECTORIES_MAX: Final = 3
"""The status of a replica is sent to every node, so it names only those with the most files."""
START_MARGIN_MS: Final = 10_000
"""A start lasts this long on either side of the time at which the node noticed it, unless the app listens earlier.

Without a health check, a replica is ready at once, although its entrypoint may still be writing its configuration.
"""
_START_MS_MAX: Final = 120_000
"""If the daemon has not seen a start, `ready_since_ms` is the time at which it adopted the replica."""
_PATH_LENGTH_MAX: Final = 200

_TRANSIENT: Final = re.compile(
    r"^/(run|var/run|var/lock|var/spool/cron)/|/\.?(tmp|temp|caches?|logs?)/|/__pycache__/|/_logs/"
    r"|\.(log(\.\d+)?|pid|lock)$|/\.\w+_history$",
    re.IGNORECASE,
)
_ACCOUNTS: Final = re.compile(r"/etc/g?shadow-?")
"""Entrypoints create their user at every first start."""


class Start(NamedTuple):
    """The start of a container's latest run, and when the container got the files of a predecessor."""

    noticed_at_ms: WallMs
    ended_at_ms: WallMs
    inherited_at_ms: WallMs | None = None


class Survey(NamedTuple):
    """What a container has outside its volumes.

    `directories` have its data. It `is_writing` if it has changed any since its start. Transient files, such as caches
    and logs, count only towards `has_files`. `changed_at_ms` is the last change of any other,
    except for configuration.
    """

    directories: tuple[str, ...] = ()
    is_writing: bool = False
    has_files: bool = False
    has_lasting_files: bool = False
    is_movable: bool = True
    changed_at_ms: WallMs = WallMs(0)


def end_of_start(started_at_ms: WallMs, ready_since_ms: WallMs, opened_at_ms: WallMs | None) -> WallMs:
    """Return when the start of a ready replica ends. It has listened since `opened_at_ms`."""
    ready_ms = min(ready_since_ms, started_at_ms + _START_MS_MAX)
    entrypoint_ended_ms = started_at_ms + START_MARGIN_MS
    if opened_at_ms is not None:
        entrypoint_ended_ms = min(entrypoint_ended_ms, opened_at_ms)
    return WallMs(max(ready_ms, entrypoint_ended_ms))


def is_transient(path: str) -> bool:
    """Return whether the place or the name of a file says that the app can do without it."""
    return _TRANSIENT.search(path) is not None


def survey_files(files: Iterable[OwnFile], start: Start, *, can_be_copied: bool = True) -> Survey:
    """Classify a container's files. They cannot be copied if some are unknown, or if they have no layer."""
    counts: Counter[str] = Counter()
    has_files = has_lasting_files = is_writing = False
    lasting_bytes = 0
    changed_at_ms = WallMs(0)
    for file in files:
        has_files = True
        if is_transient(file.path):
            continue
        has_lasting_files = True
        lasting_bytes += file.size_bytes
        if not file.size_bytes or _is_configuration(file, start):
            continue
        changed_at_ms = max(changed_at_ms, file.changed_at_ms)
        if file.is_of_image or _is_written_again(file, start):
            continue
        is_writing = is_writing or file.changed_at_ms > start.ended_at_ms
        # Nobody can mount a volume at the root, so a file there stands for itself.
        counts[file.path.rpartition("/")[0] or file.path] += 1

    topmost = _merge_subdirectories(counts).most_common(DIRECTORIES_MAX)
    return Survey(
        directories=tuple(sorted(_printable(directory) for directory, _ in topmost)),
        is_writing=is_writing,
        has_files=has_files,
        has_lasting_files=has_lasting_files,
        is_movable=can_be_copied and lasting_bytes <= MOVED_BYTES_MAX,
        changed_at_ms=changed_at_ms,
    )


def _is_configuration(file: OwnFile, start: Start) -> bool:
    is_secret = not (file.is_public or _ACCOUNTS.fullmatch(file.path))
    return file.path.startswith("/etc/") and not is_secret and file.changed_at_ms <= start.ended_at_ms


def _is_written_again(file: OwnFile, start: Start) -> bool:
    if start.inherited_at_ms is None:
        return False
    began_at_ms = max(start.inherited_at_ms, start.noticed_at_ms - START_MARGIN_MS)
    return began_at_ms < file.changed_at_ms <= start.ended_at_ms


def _merge_subdirectories(counts: Counter[str]) -> Counter[str]:
    """Replace directories that are near each other by the one that has them all, such as the years of uploads."""
    branches: dict[tuple[str, ...], list[str]] = {}
    for directory in counts:
        parts = directory.split("/")
        # Directories such as /var/lib belong to the system, so they are never the app's.
        depth = 4 if parts[1] in {"usr", "var"} else 3
        branches.setdefault(tuple(parts[:depth]), []).append(directory)

    merged: Counter[str] = Counter()
    for directories in branches.values():
        merged[posixpath.commonpath(directories)] = sum(counts[directory] for directory in directories)
    return merged


def _printable(directory: str) -> str:
    """A name may be long, and need not be UTF-8."""
    return directory.encode(errors="replace").decode()[:_PATH_LENGTH_MAX]
