"""Pack relative config binds into bundles, so that they ship with the revision. Blocking; call it from a thread."""

import hashlib
import os
import stat
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from orca.commands.deploy import DeployInput
from orca.errors import InvalidRequestError
from orca.git.tracked_files import TrackedFiles
from orca.host import safe_paths
from orca.model.ids import BlobDigest, ServiceId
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
    *,
    checkout: Path | None = None,
    remembered: Mapping[str, bytes] | None = None,
) -> DeployInput:
    """Replace every config bind in `given` with a bundle. Other binds remain host paths.

    `checkout` is the untrusted tree of a git push. Raises InvalidRequestError for a bind that points outside it.
    `remembered` has the bundles of untracked files that are not here, by their paths.
    """
    remembered = remembered or {}
    if checkout is not None:
        for bind in binds:
            if bind.mount.source not in remembered:
                check_inside(Path(bind.mount.source), checkout)
    configs = [bind for bind in binds if bind.mount.source in remembered or _is_config(bind)]
    written = _written_paths(given.specs, configs)
    shipped: dict[tuple[ServiceId, str], MountSpec] = {}
    blobs, warnings = dict(given.blobs), list(given.warnings)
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
                digests[path] = BlobDigest(f"sha256:{hashlib.sha256(bundle).hexdigest()}")
                blobs[digests[path]] = bundle
        except (OSError, ValueError) as error:
            if budget.exceeded:
                raise InvalidRequestError(f"{bind.where}: cannot ship {bind.written}: {budget.exceeded}") from error
            warnings.append(f"{bind.where}: {bind.written} is not shipped, and stays a path on one node: {error}")
            continue
        shipped[bind.service, bind.mount.target] = replace(
            bind.mount, source=bind.written, content=digests[path], read_only=True, options=_shipped_options(bind.mount)
        )
        if not bind.mount.read_only and not (checkout is None and bind.may_be_saved()):  # or else the node decides
            warnings.append(
                f"{bind.where}: {bind.written} is shipped read-only; add `:ro` to confirm, or `:rw` if it is written to"
            )
    specs = tuple(
        replace(spec, mounts=tuple(shipped.get((spec.id, one.target), one) for one in spec.mounts))
        for spec in given.specs
    )
    packed = [bind for bind in configs if (bind.service, bind.mount.target) in shipped]
    if checkout is None:
        warnings += _snapshot_warnings(packed)
    return replace(given, specs=specs, blobs=blobs, host_binds=_host_binds(packed), warnings=tuple(warnings))


def _is_left_out(bind: RelativeBind, path: Path, tracked: TrackedFiles, is_remembered: bool) -> bool:
    """Return whether `bind` is a `:ro` file that no deploy would send with the writable directory around it."""
    if not bind.mount.read_only or bind.is_data_file():
        return False
    return is_remembered or (path.is_file() and not tracked.is_tracked(path))


def _host_binds(binds: Sequence[RelativeBind]) -> dict[ServiceId, tuple[MountSpec, ...]]:
    """Return the binds of files that an application may save, and the read-only binds that show those files."""
    saved = {Path(bind.mount.source) for bind in binds if bind.may_be_saved()}
    showing = saved.union(*(path.parents for path in saved))
    found: dict[ServiceId, tuple[MountSpec, ...]] = {}
    for bind in binds:
        if Path(bind.mount.source) in showing:
            mount = replace(bind.mount, read_only=not bind.may_be_saved())
            found[bind.service] = (*found.get(bind.service, ()), mount)
    return found


def _snapshot_warnings(binds: Iterable[RelativeBind]) -> list[str]:
    """Name, in one warning, what the host often updates in place: directories and certificates."""
    live = [one for one in binds if Path(one.mount.source).is_dir() or one.written.endswith((".crt", ".pem", ".key"))]
    if not live:
        return []
    text = (
        f"{live[0].where}: {', '.join(dict.fromkeys(one.written for one in live))}: shipped as a snapshot, so changes "
        "on the host appear only after the next deploy; give an absolute path to keep a mount live"
    )
    return [text]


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


def _is_config(bind: RelativeBind) -> bool:
    if bind.mount.read_only:
        return True
    try:
        info = Path(bind.mount.source).stat()
    except OSError:
        return False
    # An empty file is usually there for the application to fill.
    return stat.S_ISREG(info.st_mode) and info.st_size > 0 and bind.is_config_file()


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
        if size > BUNDLE_BYTES_MAX or len(entries) >= BUNDLE_ENTRIES_MAX:
            raise ValueError(f"it exceeds the limit of {format_bytes(BUNDLE_BYTES_MAX)} or {BUNDLE_ENTRIES_MAX} files")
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
