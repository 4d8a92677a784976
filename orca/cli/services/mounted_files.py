"""Let a project remember the untracked files that it ships to its mounts. Blocks; call from a thread.

A single file is remembered if git does not track it. In a directory that has tracked files, those that git ignores are,
such as `config/secrets.yml`. The others there only wait for their first commit, perhaps under another name.
"""

import hashlib
import os
import posixpath
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from orca.commands.bind_choice import BindChoice
from orca.commands.deploy import DeployInput
from orca.model.ids import BlobDigest
from orca.model.sources.variables import RememberedFile
from orca.model.spec.config_bundle import BundleEntry, EntryKind, decode_bundle, encode_bundle
from orca.specs.relative_binds import RelativeBind
from orca.specs.stored_variables import VariableSources
from orca.specs.text_loader import LoadedFile

_DIRECTORY_FILES_MAX: Final = 64
_DIRECTORY_BYTES_MAX: Final = 256 * 2**10
"""A directory with more untracked content than this has the output of a build, which each checkout makes itself."""
_LITTER: Final = frozenset({b".git", b".DS_Store", b"__pycache__"})
"""These differ in every checkout, and no service needs them."""


def remembered_bundles(loaded: Iterable[LoadedFile], fence: Path | None, choice: BindChoice) -> dict[str, bytes]:
    """Return a bundle for each mounted path that is not here, and whose file the project remembers."""
    bundles = {}
    for bind, sources, key in _binds_with_keys(loaded):
        if choice.may_ship(bind) and key in sources.stored.contents and not _is_here(bind.mount.source, fence):
            bundles[bind.mount.source] = encode_bundle([_borrow(sources, key, ())])
    return bundles


def with_remembered_files(loaded: Iterable[LoadedFile], given: DeployInput, fence: Path | None) -> DeployInput:
    """Record the untracked files that `given` ships, and add to its directories the remembered ones that they lack."""
    shipped = {(spec.id, mount.target): mount.content for spec in given.specs for mount in spec.mounts}
    blobs, warnings = dict(given.blobs), list(given.warnings)
    digests: dict[tuple[int, str], BlobDigest] = {}  # many services may mount one path
    for bind, sources, key in _binds_with_keys(loaded):
        place, origin = (bind.service, bind.mount.target), (id(sources), key)
        digest = shipped.get(place)
        if digest is None or not _is_here(bind.mount.source, fence):
            continue
        if origin not in digests:
            entries = decode_bundle(blobs[digest])
            if entries[0].kind is EntryKind.FILE:
                _record(sources, key, entries[0])
            elif not _record_directory(sources, key, entries):
                warnings.append(
                    f"{bind.where}: {bind.written} has more untracked files than a project remembers, "
                    "so a push or a fresh clone would ship it without them"
                )
            if missing := _missing_entries(sources, key, entries):
                bundle = encode_bundle(sorted((*entries, *missing), key=lambda entry: entry.path))
                digest = BlobDigest(f"sha256:{hashlib.sha256(bundle).hexdigest()}")
                blobs[digest] = bundle
            digests[origin] = digest
        shipped[place] = digests[origin]

    specs = []
    for spec in given.specs:
        mounts = tuple(replace(mount, content=shipped[spec.id, mount.target]) for mount in spec.mounts)
        specs.append(replace(spec, mounts=mounts))
    superseded = {mount.content for spec in given.specs for mount in spec.mounts} - set(shipped.values())
    blobs = {digest: content for digest, content in blobs.items() if digest not in superseded}
    return replace(given, specs=tuple(specs), blobs=blobs, warnings=tuple(warnings))


def _record(sources: VariableSources, key: str, entry: BundleEntry) -> None:
    sources.file(key, RememberedFile(content=entry.content, mode=entry.mode, owner=entry.owner))


def _record_directory(sources: VariableSources, directory: str, entries: Sequence[BundleEntry]) -> bool:
    """Record the ignored files of a directory that git has. Return False if there are too many."""
    new = {}
    is_in_git = sources.is_tracked(directory)
    for entry in entries:
        if entry.kind is not EntryKind.FILE or not _LITTER.isdisjoint(entry.path):
            continue
        key = posixpath.normpath(posixpath.join(directory, *map(os.fsdecode, entry.path)))
        if key in sources.stored.contents:
            _record(sources, key, entry)
        elif is_in_git and key.isprintable() and not sources.is_tracked(key):
            new[key] = entry

    if len(new) > _DIRECTORY_FILES_MAX or sum(len(entry.content) for entry in new.values()) > _DIRECTORY_BYTES_MAX:
        return False
    for key, entry in new.items():
        if sources.checkout.is_ignored(key):
            _record(sources, key, entry)
    return True


def _missing_entries(sources: VariableSources, directory: str, entries: Sequence[BundleEntry]) -> list[BundleEntry]:
    """Return the remembered files below `directory` that its `entries` lack, with the folders that lead to them."""
    kinds = {entry.path: entry.kind for entry in entries}
    missing = []
    for key, file in sources.stored.contents.items():
        below = posixpath.relpath(posixpath.join(sources.base, key), posixpath.join(sources.base, directory))
        path = tuple(map(os.fsencode, below.split("/")))
        if not file.is_ignored or path in kinds or path[0] in {b".", b".."}:
            continue
        folders = [path[:length] for length in range(len(path))]
        if any(kinds.get(folder, EntryKind.DIRECTORY) is not EntryKind.DIRECTORY for folder in folders):
            continue

        for folder in folders:
            if folder not in kinds:
                kinds[folder] = EntryKind.DIRECTORY
                missing.append(BundleEntry(path=folder, kind=EntryKind.DIRECTORY, mode=0o755))
        kinds[path] = EntryKind.FILE
        missing.append(_borrow(sources, key, path))
    return missing


def _borrow(sources: VariableSources, key: str, path: tuple[bytes, ...]) -> BundleEntry:
    file = sources.file(key, None)
    assert file is not None, "the project has it"
    return BundleEntry(path=path, kind=EntryKind.FILE, mode=file.mode, owner=file.owner, content=file.content)


def _binds_with_keys(loaded: Iterable[LoadedFile]) -> Iterator[tuple[RelativeBind, VariableSources, str]]:
    """Yield the relative binds, each with its project's sources and its key there."""
    for file in loaded:
        if file.variables is None:
            continue
        for bind in file.relative_binds:
            yield bind, file.variables, posixpath.relpath(bind.mount.source, file.variables.base)


def _is_here(path: str, fence: Path | None) -> bool:
    real = Path(os.path.realpath(path))
    if fence is not None and not real.is_relative_to(fence.resolve()):
        return False
    with suppress(OSError):
        return any(real.iterdir())  # Compose creates an empty directory in place of a file that is missing
    return os.path.exists(real)  # noqa: PTH110 - never raises
