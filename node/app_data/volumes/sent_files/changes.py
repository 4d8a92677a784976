"""Decide what an update does with each tracked file of a directory. No I/O."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from consensus.state.queries.volumes.groups import is_inside
from orca.model.sources.directories import Permissions
from orca.model.sources.sent_files import Manifest, SentFile, is_in


class Obstacle(NamedTuple):
    """What is in the place of a file: a directory with these `files`, or one file where a directory should be."""

    files: tuple[bytes, ...]


type Found = SentFile | Obstacle | None


class AppFile(NamedTuple):
    """A file that is the app's because of the server's file `beside` it, or else because it is open for writing."""

    path: bytes
    beside: bytes | None = None


@dataclass
class Changes:
    """The steps of an update. `writes` and `modes` have the mode that each file gets.

    Both sides have changed the `conflicts`. The `kept` files are no longer wanted, but the server has changed them.
    `replaced` are those of the `writes` that take the place of a file. A new single file gets the `permissions`.
    """

    writes: dict[bytes, SentFile] = field(default_factory=dict)
    modes: dict[bytes, int] = field(default_factory=dict)
    deletions: list[bytes] = field(default_factory=list)
    conflicts: list[bytes] = field(default_factory=list)
    kept: list[bytes] = field(default_factory=list)
    replaced: list[bytes] = field(default_factory=list)
    app_files: list[AppFile] = field(default_factory=list)
    permissions: Permissions | None = None

    def leave_alone(self, app_files: Sequence[AppFile]) -> None:
        """Turn the steps that would touch `app_files` into conflicts."""
        paths = {file.path for file in app_files}
        # A file cannot take the place of a directory that stays, nor the other way round.
        above = {directory for path in paths for directory in parents_of(path)}
        paths |= {path for path in self.writes if path in above or not paths.isdisjoint(parents_of(path))}
        self.app_files += app_files
        self.conflicts += sorted(paths)
        self.writes = {path: file for path, file in self.writes.items() if path not in paths}
        self.deletions = [path for path in self.deletions if path not in paths]
        self.replaced = [path for path in self.replaced if path not in paths]


def parents_of(path: bytes) -> list[bytes]:
    """Return the directories that lead to `path`, without the top."""
    parts = path.split(b"/")
    return [b"/".join(parts[:length]) for length in range(1, len(parts))]


def relative_path(place: str, root: str) -> bytes:
    """Return the path of `place` in `root`, as a manifest has it."""
    return place.removeprefix(root).lstrip("/").encode(errors="surrogateescape")


def flatten(root: str, layers: Iterable[tuple[str, Manifest]]) -> Manifest:
    """Return the files that `layers`, each at its place, make in `root`."""
    flat = Manifest()
    for place, manifest in layers:
        if is_inside(root, place):
            flat = manifest.below(relative_path(root, place))
        elif is_inside(place, root):
            inner = relative_path(place, root)
            files = {path: file for path, file in flat.files.items() if not is_in(path, inner)}
            files |= {_join(inner, path): file for path, file in manifest.files.items()}
            released = (*flat.released, *(_join(inner, path) for path in manifest.released))
            flat = Manifest(files=files, released=released, is_from_git=manifest.is_from_git or flat.is_from_git)
    return flat


def _join(directory: bytes, path: bytes) -> bytes:
    return directory + b"/" + path if path else directory


def paths_to_inspect(sent: Sequence[Manifest], wanted: Manifest) -> list[bytes]:
    """Return the paths that may have to change. Whatever the server has done to the others is its own business."""
    paths: set[bytes] = set()
    for manifest in sent:
        known = manifest.files.keys() | wanted.files.keys()
        paths.update(path for path in known if manifest.files.get(path) != wanted.files.get(path))
    return sorted(paths - set(wanted.released))


def plan_changes(
    sent: Sequence[Manifest], wanted: Manifest, found: Mapping[bytes, Found], mounted: Collection[bytes] = ()
) -> Changes:
    """Return how to get to `wanted`. `found` has what is at the `paths_to_inspect`.

    The directory was last brought to one of `sent`, most likely to the last. A `mounted` file is never deleted, because
    its volume would count as lost.
    """
    changes = Changes(permissions=wanted.first_permissions)
    for path, present in found.items():
        if path in wanted.files or path in mounted or not isinstance(present, SentFile):
            continue
        if any(is_same_content(present, manifest.files.get(path)) for manifest in sent):
            changes.deletions.append(path)
        elif path in sent[-1].files:
            changes.kept.append(path)

    deleted = set(changes.deletions)
    for path, present in found.items():
        if path in wanted.files:
            is_cleared = isinstance(present, Obstacle) and deleted.issuperset(present.files)
            versions = [manifest.files.get(path) for manifest in sent]
            _plan_file(changes, path, versions, wanted, None if is_cleared else present)
    return changes


def _plan_file(
    changes: Changes, path: bytes, versions: Sequence[SentFile | None], wanted: Manifest, present: Found
) -> None:
    file = wanted.files[path]
    mode = _next_mode(versions, file, present, is_from_git=wanted.is_from_git)
    is_in_place = is_same_content(present, file)
    if not is_in_place and any(is_same_content(present, version) for version in versions):
        changes.writes[path] = SentFile(file.sha256, mode, file.is_link)
        if present is not None:
            changes.replaced.append(path)
    elif not is_in_place and not is_same_content(versions[-1], file):
        changes.conflicts.append(path)
    elif isinstance(present, SentFile) and not present.is_link and present.mode != mode:
        changes.modes[path] = mode


def _next_mode(versions: Sequence[SentFile | None], file: SentFile, present: Found, *, is_from_git: bool) -> int:
    """Return the mode for `file`. One that the app has set stays, unless the release changes it."""
    if not isinstance(present, SentFile) or present.is_link:
        return file.mode
    if all(version is not None and version.mode == file.mode for version in versions):
        return present.mode
    if not is_from_git and any(versions):
        return file.mode

    is_executable = bool(file.mode & 0o100)
    if is_executable == bool(present.mode & 0o100):
        return present.mode
    # As in git, whoever may read the file may execute it.
    return present.mode | (present.mode & 0o444) >> 2 if is_executable else present.mode & ~0o111


def is_same_content(first: Found, second: SentFile | None) -> bool:
    """Return whether both have the same content, or both are missing."""
    if isinstance(first, SentFile) and second is not None:
        return (first.sha256, first.is_link) == (second.sha256, second.is_link)
    return first is None and second is None
