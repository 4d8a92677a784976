"""Decide whether a release uses the data that the control has used. No I/O.

An image that looks for its data in another place starts empty, and is healthy. What gives it away is that it neither
opens, moves nor replaces the files that are there. But a good release also leaves many files alone, so that counts only
if there is evidence that they are the app's data:

- The control has read from a volume, and the release leaves all of that volume's files alone.
- The control has read and written in an entry at the top of a volume, and the release does nothing there.
- The control has opened a SQLite database that has rows.
- The release writes a file of the same name in another place.

A release that migrates its data to a new file has to open or move the old one, so it passes.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from pathlib import PurePosixPath
from typing import NamedTuple

from orca.model.updates.findings import is_exempt_file

type Paths = frozenset[PurePosixPath]


class FileUse(NamedTuple):
    """What one run of a project has done. A path begins with its volume's name, or with `/` if it is in a container.

    `read` and `untouched` have only files that had content when the run began.
    """

    read: Paths = frozenset()
    written: Paths = frozenset()
    untouched: Paths = frozenset()
    touched: Paths = frozenset()
    """The other files that had content: the run has opened, moved, replaced or deleted them."""


def unused_data(
    control: FileUse, release: FileUse, databases: Paths, server_volumes: Collection[str], exempt: Collection[str]
) -> Iterator[str]:
    """Describe the data that the release ignores. `databases` are the SQLite files that have rows.

    A database server opens its files as they are queried, so `server_volumes` are judged only as a whole.
    """
    known_names = Counter(path.name for path in control.written | control.touched | control.untouched)
    new_files = {path.name: path for path in sorted(release.written)}
    used_volumes = {path.parts[0] for path in release.touched}
    abandoned_entries = _entries(control.written) - _entries(release.touched | release.written)

    for path in sorted((control.read | databases) & release.untouched):
        if is_exempt_file(str(path), exempt):
            continue
        volume = path.parts[0]
        is_of_server = volume in server_volumes

        # Some apps give one name to a file in each of many directories.
        twin = new_files.get(path.name) if known_names[path.name] == 1 else None
        if twin is not None and not is_of_server:
            place = "outside its volumes, at" if twin.is_absolute() else "at"
            yield f"the release does not open {path}, and starts a new file {place} {twin}"
        elif path not in control.read:
            continue
        elif volume not in used_volumes:
            yield f"the release opens no file of volume {volume}, in which the present one reads {path}"
        elif not is_of_server and (path in databases or path.parts[:2] in abandoned_entries):
            yield f"the release does not open {path}, which the present one uses"


def _entries(paths: Paths) -> set[tuple[str, ...]]:
    """Return the files and directories at the top of the volumes that have `paths`."""
    return {path.parts[:2] for path in paths}
