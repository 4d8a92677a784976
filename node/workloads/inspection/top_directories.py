"""Search the part of a project's volumes in which apps keep their databases."""

import os
from collections import deque
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Final

_DEPTH_MAX: Final = 4
_ENTRIES_MAX: Final = 200
"""A larger directory has uploads or code. Clients may be waiting, so the search leaves it out."""
_DIRECTORIES_MAX: Final = 500


def top_directories(volumes: Path) -> Iterator[tuple[Path, list[Path]]]:
    """Yield the directories that are nearest to `volumes`, each with its regular files. Blocks and raises OSError."""
    directories = deque([volumes])
    for _ in range(_DIRECTORIES_MAX):
        if not directories:
            return
        directory = directories.popleft()
        depth = len(directory.relative_to(volumes).parts)
        try:
            with os.scandir(directory) as listing:
                entries = list(listing if depth <= 1 else islice(listing, _ENTRIES_MAX + 1))
        except FileNotFoundError, NotADirectoryError:  # a running app has removed it
            continue
        if depth > 1 and len(entries) > _ENTRIES_MAX:
            continue

        entries.sort(key=lambda entry: entry.name)
        if depth < _DEPTH_MAX:
            directories.extend(Path(entry.path) for entry in entries if entry.is_dir(follow_symlinks=False))
        yield directory, [Path(entry.path) for entry in entries if entry.is_file(follow_symlinks=False)]
