"""Pack read-only relative binds into bundles, so that they ship with the revision. Blocking; call it from a thread."""

import hashlib
import os
import stat
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from orca.commands.bind_choice import BindChoice
from orca.commands.deploy import DeployInput
from orca.errors import InvalidRequestError
from orca.git.tracked_files import TrackedFiles
from orca.host import safe_paths
from orca.model.ids import BlobDigest, ServiceId
from orca.model.sources.bundle_labels import with_bundle_labels
from orca.model.spec.config_bundle import BUNDLE_BYTES_MAX, BUNDLE_ENTRIES_MAX, BundleEntry, EntryKind, encode_bundle
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.service import MountSpec, RuntimeKind, ServiceSpec
from orca.model.units import format_bytes
from orca.model.volumes.storage import volumes_of
from orca.specs.budget import Budget
from orca.specs.local_files import check_inside
from orca.specs.relative_binds import RelativeBind

_ENTRY_STEPS: Final = 5


def ship_config(
    given: DeployInput,
    binds: Sequence[RelativeBind],
    choice: BindChoice,
    *,
    checkout: Path | None = None,
    remembered: Mapping[str, bytes] | None = None,
) -> DeployInput:
    """Replace the binds that `choice` lets ship with bundles. Other binds remain host paths.

    `checkout` is the untrusted tree of a git push. Raises InvalidRequestError for a bind that points outside it.
    `remembered` has the bundles of untracked files that are not here, by their paths.
    """
    remembered = remembered or {}
    if checkout is not None:
        for bind in binds:
            if bind.mount.source not in remembered:
                check_inside(Path(bind.mount.source), checkout)
    configs = [bind for bind in binds if choice.may_ship(bind)]
    written = _written_paths(given.specs, configs)
    shipped: dict[tuple[ServiceId, str], MountSpec] = {}
    blobs, warnings = dict(given.blobs), [*given.warnings, *choice.warnings]
    above_written = {parent for path in written for parent in path.parents}
    digests: dict[Path, BlobDigest] = {}
    budget = Budget()
    tracked = TrackedFiles(checkout)
    for bind in configs:
        try:
            path = safe_paths.resolve(Path(bind.mount.source), lambda directory, _link: directory in written)
            if path in above_written or path in written:
                continue  # a snapshot would never show what the writer adds
            is_remembered = bind.mount.source in remembered
            if not written.isdisjoint(path.parents) and not _is_left_out(bind, path, tracked, is_remembered):
                continue  # it arrives with the tracked files of that directory, and is shared with the writer
            if path not in digests:
                bundle = remembered.get(bind.mount.source) or _pack(path, budget, is_checkout=checkout is not None)
                digests[path] = _digest_of(bundle)
                blobs[digests[path]] = bundle
        except (OSError, ValueError) as error:
            if budget.exceeded:
                raise InvalidRequestError(f"{bind.where}: cannot ship {bind.written}: {budget.exceeded}") from error
            warnings.append(f"{bind.where}: {bind.written} is not shipped, and stays a path on one node: {error}")
            continue
        shipped[bind.service, bind.mount.target] = replace(
            bind.mount, source=bind.written, content=digests[path], read_only=True, options=_shipped_options(bind.mount)
        )
        if not bind.mount.read_only:
            warnings.append(_frozen_warning(bind, is_remembered=is_remembered))
    specs = tuple(
        replace(spec, mounts=tuple(shipped.get((spec.id, one.target), one) for one in spec.mounts))
        for spec in given.specs
    )
    given = replace(given, specs=specs, blobs=blobs, warnings=tuple(warnings))
    labelled = [bind for bind in binds if bind.mount.source in choice.labelled]
    return _with_bundle_labels(given, labelled, is_checkout=checkout is not None)


def _frozen_warning(bind: RelativeBind, *, is_remembered: bool) -> str:
    needs = "a deploy from a checkout that has it"
    if not is_remembered:
        needs = "a token that is not limited to projects, and this release on every node"
    return f"{bind.where}: {bind.written} is shipped read-only; add `:ro` to confirm. To be writable, it needs {needs}"


def _is_left_out(bind: RelativeBind, path: Path, tracked: TrackedFiles, is_remembered: bool) -> bool:
    """Return whether `bind` is a `:ro` file that no deploy would send with the writable directory around it."""
    if not bind.mount.read_only:
        return False
    return is_remembered or (path.is_file() and not tracked.is_tracked(path))


def _with_bundle_labels(given: DeployInput, binds: Sequence[RelativeBind], *, is_checkout: bool) -> DeployInput:
    """Give each of `binds` a label with the bundle of its files."""
    blobs = dict(given.blobs)
    digests: dict[str, BlobDigest] = {}
    for source in dict.fromkeys(bind.mount.source for bind in binds):
        with suppress(OSError, ValueError):  # it is mounted from the host all the same
            bundle = _pack(Path(os.path.realpath(source)), Budget(), is_checkout=is_checkout)
            digests[source] = _digest_of(bundle)
            blobs[digests[source]] = bundle

    labels: dict[ServiceId, dict[str, BlobDigest | None]] = {}
    for bind in binds:
        labels.setdefault(bind.service, {})[bind.mount.target] = digests.get(bind.mount.source)
    specs = tuple(with_bundle_labels(spec, labels[spec.id]) if spec.id in labels else spec for spec in given.specs)
    return replace(given, specs=specs, blobs=blobs)


def _digest_of(bundle: bytes) -> BlobDigest:
    return BlobDigest(f"sha256:{hashlib.sha256(bundle).hexdigest()}")


def check_sources(specs: Iterable[ServiceSpec], paths: Iterable[str]) -> None:
    """Raise InvalidRequestError if one of the files of a deploy is behind a link that its Wasm guests can plant."""
    written = _written_paths((one for one in specs if one.runtime is RuntimeKind.WASM), ())
    for path in paths if written else ():
        try:
            safe_paths.resolve(Path(path), lambda directory, _link: directory in written)
        except OSError as error:
            raise InvalidRequestError(f"cannot use {path}: {error.strerror}", hint="name the file itself") from error


def _shipped_options(mount: MountSpec) -> MountOptions | None:
    return mount.options and replace(mount.options, propagation="").or_none()


def _written_paths(specs: Iterable[ServiceSpec], configs: Iterable[RelativeBind]) -> set[Path]:
    """Return the host paths that any service of the deploy writes to."""
    config_mounts = {(bind.service, bind.mount.target) for bind in configs}
    return {
        Path(os.path.realpath(one.path))
        for spec in specs
        for one in volumes_of(spec)
        if one.path and not one.mount.read_only and (spec.id, one.mount.target) not in config_mounts
    }


def _pack(root: Path, budget: Budget, *, is_checkout: bool) -> bytes:
    """Bundle a file or directory. Raises OSError, or ValueError for unsupported content."""
    entries: list[BundleEntry] = []
    size = 0
    for parts, info, file, link in safe_paths.walk(root):
        length = 0 if file is None else info.st_size
        size += length
        if size > BUNDLE_BYTES_MAX:
            raise ValueError(f"it exceeds the limit of {format_bytes(BUNDLE_BYTES_MAX)}")
        if len(entries) >= BUNDLE_ENTRIES_MAX:
            raise ValueError(f"it exceeds the limit of {BUNDLE_ENTRIES_MAX} files and directories")
        if not budget.spend(steps=_ENTRY_STEPS + len(parts), read_bytes=length):
            raise ValueError(budget.exceeded)
        if stat.S_ISDIR(info.st_mode):
            kind, content = EntryKind.DIRECTORY, b""
        elif file is not None:
            kind, content = EntryKind.FILE, file.read(length)
        elif link and parts:
            kind, content = EntryKind.SYMLINK, os.fsencode(link)
        else:
            raise ValueError(f"{root.joinpath(*parts)} is not a regular file or directory")
        # Public files get the modes that git knows, so the digest does not depend on who checked them out.
        mode, owner = (0o755 if info.st_mode & stat.S_IXUSR else 0o644), None
        if not (is_checkout or info.st_mode & stat.S_IROTH):
            mode, owner = info.st_mode & 0o777, (info.st_uid, info.st_gid)
        path = tuple(map(os.fsencode, parts))
        entries.append(BundleEntry(path=path, kind=kind, mode=mode, owner=owner, content=content))
    return encode_bundle(entries)
