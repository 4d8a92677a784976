"""The tracked files that a revision has in a directory of its project. No I/O.

They travel as one blob for each mount: a ZIP archive with the encoded `Manifest`, and each content under its SHA-256.
A label of the spec names the blob. A field would do as well, but the previous release's CLI rejects a spec with an
unknown one. `node.app_data.volumes.sent_files` brings the directory up to date.
"""

import zlib
from collections.abc import Mapping
from typing import Annotated, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from orca.model.ids import BlobDigest
from orca.model.sources.directories import Permissions
from orca.model.spec.service import FILES_LABEL, FOUND_IN_PLACE, ServiceSpec

MANIFEST_MEMBER: Final = "manifest"
FILES_MAX: Final = 80_000
"""A plan carries the manifest in its request, whose size is limited."""
_MANIFEST_BYTES_MAX: Final = 64 * 2**20


class SentFile(msgspec.Struct, frozen=True, array_like=True):
    """A file or symbolic link. The content of a link is its target."""

    sha256: Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]
    mode: Annotated[int, msgspec.Meta(ge=0, le=0o777)]
    is_link: bool = False


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """The `files` by their path in the directory. A mount of a single file has it under the empty path.

    `released` files were sent earlier and are no longer tracked, but stay on the server. Of the modes in a manifest
    that `is_from_git`, only the permission to execute counts, because git knows no other. A single file is
    created with the `first_permissions`, which are those that the project's first deploy of it found.
    """

    files: dict[bytes, SentFile] = {}
    released: tuple[bytes, ...] = ()
    is_from_git: bool = False
    first_permissions: Permissions | None = None

    def below(self, directory: bytes) -> Manifest:
        """Return the manifest of a `directory` or file in this one."""
        files = {_relative(path, directory): file for path, file in self.files.items() if is_in(path, directory)}
        released = tuple(_relative(path, directory) for path in self.released if is_in(path, directory))
        return replace(self, files=files, released=released)


class FilesLabel(NamedTuple):
    """The blob with the files of one mount. If they were `found_in_place`, the label replaces no replica."""

    blob: BlobDigest
    found_in_place: bool = False


def is_in(path: bytes, directory: bytes) -> bool:
    """Return whether `path` is `directory` or lies below it. Both are relative, and the top is empty."""
    return not directory or path == directory or path.startswith(directory + b"/")


def _relative(path: bytes, directory: bytes) -> bytes:
    return path.removeprefix(directory).removeprefix(b"/")


def encode_manifest(manifest: Manifest) -> bytes:
    """Serialize and compress `manifest`."""
    in_order = replace(manifest, files=dict(sorted(manifest.files.items())))
    return zlib.compress(msgspec.msgpack.encode(in_order))


def decode_manifest(encoded: bytes) -> Manifest:
    """Parse an untrusted manifest. Raises ValueError unless every path stays inside its directory."""
    try:
        plain = zlib.decompressobj().decompress(encoded, _MANIFEST_BYTES_MAX)
        manifest = msgspec.msgpack.decode(plain, type=Manifest)
    except (zlib.error, msgspec.DecodeError) as error:
        raise ValueError(f"invalid list of files: {error}") from error

    for path, file in manifest.files.items():
        if path:
            is_valid = b"\0" not in path and {b"", b".", b".."}.isdisjoint(path.split(b"/"))
        else:
            is_valid = len(manifest.files) == 1 and not file.is_link
        if not is_valid:
            raise ValueError(f"invalid list of files: {path[:200]!r} is not a path inside the directory")
    return manifest


def files_labels(spec: ServiceSpec) -> dict[str, FilesLabel]:
    """Return the labels of `spec` that name files, by the target of their mount."""
    found = {}
    for name, value in spec.labels.items():
        if name.startswith(FILES_LABEL):
            blob = BlobDigest(value.removesuffix(FOUND_IN_PLACE))
            found[name.removeprefix(FILES_LABEL)] = FilesLabel(blob, value.endswith(FOUND_IN_PLACE))
    return found


def with_files_labels(spec: ServiceSpec, by_target: Mapping[str, FilesLabel]) -> ServiceSpec:
    """Return `spec` with exactly these labels that name files."""
    labels = {name: value for name, value in spec.labels.items() if not name.startswith(FILES_LABEL)}
    for target, label in sorted(by_target.items()):
        labels[FILES_LABEL + target] = label.blob + (FOUND_IN_PLACE if label.found_in_place else "")
    return spec if labels == spec.labels else replace(spec, labels=labels)
