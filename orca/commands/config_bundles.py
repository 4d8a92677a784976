"""Pack relative config binds into bundles, so that they ship with the revision. Blocking; call it from a thread."""

import hashlib
import os
import stat
from collections.abc import Iterable, Sequence
from pathlib import Path

from msgspec.structs import replace

from orca.commands.deploy import DeployInput
from orca.model.config_bundle import BUNDLE_BYTES_MAX, BUNDLE_ENTRIES_MAX, BundleEntry, EntryKind, encode_bundle
from orca.model.ids import BlobDigest, ServiceId
from orca.model.mount_options import MountOptions
from orca.model.spec import MountSpec, ServiceSpec
from orca.model.storage import volumes_of
from orca.model.units import format_bytes
from orca.specs.file_loader import check_inside
from orca.specs.relative_binds import RelativeBind


def ship_config(given: DeployInput, binds: Sequence[RelativeBind], *, checkout: Path | None = None) -> DeployInput:
    """Replace every config bind in `given` with a bundle. Other binds remain host paths.

    `checkout` is the untrusted tree of a git push. Raises InvalidRequestError for a bind that points outside it.
    """
    if checkout is not None:
        for bind in binds:
            check_inside(Path(bind.mount.source), checkout)
    configs = [bind for bind in binds if _is_config(bind)]
    written = _written_paths(given.specs, configs)
    shipped: dict[tuple[ServiceId, str], MountSpec] = {}
    blobs, warnings = dict(given.blobs), list(given.warnings)
    for bind in configs:
        path = Path(os.path.realpath(bind.mount.source))
        if any(path.is_relative_to(other) or other.is_relative_to(path) for other in written):
            continue  # a snapshot would never show what the writer adds
        try:
            bundle = _pack(path, is_checkout=checkout is not None)
        except (OSError, ValueError) as error:
            warnings.append(f"{bind.where}: {bind.written} is not shipped and must exist on a node: {error}")
            continue
        digest = BlobDigest(f"sha256:{hashlib.sha256(bundle).hexdigest()}")
        blobs[digest] = bundle
        shipped[bind.service, bind.mount.target] = replace(
            bind.mount, source=bind.written, content=digest, read_only=True, options=_shipped_options(bind.mount)
        )
        if not bind.mount.read_only:
            warnings.append(
                f"{bind.where}: {bind.written} is shipped read-only; add `:ro` to confirm, or `:rw` if it is written to"
            )
    specs = tuple(
        replace(spec, mounts=tuple(shipped.get((spec.id, one.target), one) for one in spec.mounts))
        for spec in given.specs
    )
    unshipped = given.specs if checkout is None else ()
    return replace(given, specs=specs, blobs=blobs, warnings=tuple(warnings), unshipped_specs=unshipped)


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


def _written_paths(specs: Iterable[ServiceSpec], configs: Iterable[RelativeBind]) -> list[Path]:
    """Return the host paths that any service of the deploy writes to."""
    config_mounts = {(bind.service, bind.mount.target) for bind in configs}
    return [
        Path(os.path.realpath(one.path))
        for spec in specs
        for one in volumes_of(spec)
        if one.path and not one.mount.read_only and (spec.id, one.mount.target) not in config_mounts
    ]


def _pack(root: Path, *, is_checkout: bool) -> bytes:
    """Bundle a file or directory. Raises OSError, or ValueError for unsupported content."""
    entries: list[BundleEntry] = []
    pending, size = [root], 0
    while pending:
        path = pending.pop()
        info = path.lstat()
        size += info.st_size if stat.S_ISREG(info.st_mode) else 0
        if size > BUNDLE_BYTES_MAX or len(entries) >= BUNDLE_ENTRIES_MAX:
            raise ValueError(f"it exceeds the limit of {format_bytes(BUNDLE_BYTES_MAX)} or {BUNDLE_ENTRIES_MAX} files")
        if stat.S_ISDIR(info.st_mode):
            kind, content = EntryKind.DIRECTORY, b""
            pending += sorted(path.iterdir(), reverse=True)
        elif stat.S_ISREG(info.st_mode):
            kind, content = EntryKind.FILE, path.read_bytes()
        elif stat.S_ISLNK(info.st_mode) and path != root:
            kind, content = EntryKind.SYMLINK, os.fsencode(path.readlink())
        else:
            raise ValueError(f"{path} is not a regular file or directory")
        # Public files get the modes that git knows, so the digest does not depend on who checked them out.
        mode, owner = (0o755 if info.st_mode & stat.S_IXUSR else 0o644), None
        if not (is_checkout or info.st_mode & stat.S_IROTH):
            mode, owner = info.st_mode & 0o777, (info.st_uid, info.st_gid)
        parts = tuple(map(os.fsencode, path.relative_to(root).parts))
        entries.append(BundleEntry(path=parts, kind=kind, mode=mode, owner=owner, content=content))
    return encode_bundle(entries)
