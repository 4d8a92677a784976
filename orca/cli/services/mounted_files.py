"""Let a project remember the untracked single files that it ships to its mounts. Blocks; call from a thread."""

import os
import posixpath
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from orca.commands.deploy import DeployInput
from orca.model.config_bundle import BundleEntry, EntryKind, decode_bundle, encode_bundle
from orca.model.sources.variables import RememberedFile
from orca.specs.relative_binds import RelativeBind
from orca.specs.stored_variables import VariableSources
from orca.specs.text_loader import LoadedFile


def remembered_bundles(loaded: Iterable[LoadedFile], fence: Path | None) -> dict[str, bytes]:
    """Return a bundle for each mounted path that is not here, and whose file the project remembers."""
    bundles = {}
    for bind, sources, key in _config_binds(loaded):
        if key not in sources.stored.contents or _is_here(bind.mount.source, fence):
            continue
        file = sources.file(key, None)
        assert file is not None, "the project has it"
        entry = BundleEntry(path=(), kind=EntryKind.FILE, mode=file.mode, owner=file.owner, content=file.content)
        bundles[bind.mount.source] = encode_bundle([entry])
    return bundles


def remember_shipped_files(loaded: Iterable[LoadedFile], given: DeployInput, fence: Path | None) -> None:
    """Record in the sources of `loaded` each single file of the checkout that `given` ships."""
    shipped = {(spec.id, mount.target): mount.content for spec in given.specs for mount in spec.mounts}
    for bind, sources, key in _config_binds(loaded):
        digest = shipped.get((bind.service, bind.mount.target))
        if digest is None or not _is_here(bind.mount.source, fence) or not Path(bind.mount.source).is_file():
            continue
        entry = decode_bundle(given.blobs[digest])[0]
        sources.file(key, RememberedFile(content=entry.content, mode=entry.mode, owner=entry.owner))


def _config_binds(loaded: Iterable[LoadedFile]) -> Iterator[tuple[RelativeBind, VariableSources, str]]:
    """Yield the binds that are shipped if they are files, each with its project's sources and its key there."""
    for file in loaded:
        if file.variables is None:
            continue
        for bind in file.relative_binds:
            if bind.mount.read_only or bind.is_config_file():
                yield bind, file.variables, posixpath.relpath(bind.mount.source, file.variables.base)


def _is_here(path: str, fence: Path | None) -> bool:
    real = Path(os.path.realpath(path))
    if fence is not None and not real.is_relative_to(fence.resolve()):
        return False
    with suppress(OSError):
        return any(real.iterdir())  # Compose creates an empty directory in place of a file that is missing
    return os.path.exists(real)  # noqa: PTH110 - never raises
