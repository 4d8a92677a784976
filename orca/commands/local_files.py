"""Read and pack the files that a checkout has for a directory of its project. Blocks, and raises OSError."""

import hashlib
import io
import os
import stat
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import IO, Final, NamedTuple

from orca.errors import ConflictError, PayloadTooLargeError
from orca.host import safe_paths
from orca.model.sources.directories import GIT_PLACEHOLDERS, Permissions
from orca.model.sources.sent_files import FILES_MAX, MANIFEST_MEMBER, Manifest, SentFile, encode_manifest
from orca.model.units import format_bytes
from orca.model.volumes.storage import COPIES

ARCHIVE_BYTES_MAX: Final = 250 * 2**20
"""An archive is one blob, and so this is a little less than a node accepts."""
_ENTRY_BYTES: Final = 4 * tarfile.BLOCKSIZE  # the headers and the padding of an entry
_PERMISSIONS_MAX: Final = 20
_CHUNK_BYTES: Final = 2**20
_SAMPLE_BYTES: Final = 2**13
Parts = tuple[str, ...]


class LocalFile(NamedTuple):
    """A file, link or directory. `parts` is its path below the root."""

    parts: Parts
    path: Path
    status: os.stat_result

    @property
    def is_directory(self) -> bool:
        """Whether it is a directory, and not a link to one."""
        return stat.S_ISDIR(self.status.st_mode)

    @property
    def size(self) -> int:
        """The bytes of a regular file."""
        return self.status.st_size if stat.S_ISREG(self.status.st_mode) else 0

    @property
    def is_placeholder(self) -> bool:
        """Whether it is there only so that its directory exists, or so that Docker mounts a file."""
        return self.parts[-1] in GIT_PLACEHOLDERS if self.parts else not self.size


def walk(root: Path, enters: Callable[[Parts], bool] = lambda _parts: True) -> Iterator[LocalFile]:
    """Yield `root` and what is below it in name order, parents first, but only in the directories that it `enters`.

    Sockets, devices, git's own files and the data that Orca has set aside are left out.
    """
    pending: list[Parts] = [()]
    while pending:
        parts = pending.pop()
        path = root.joinpath(*parts)
        try:
            file = LocalFile(parts, path, path.lstat())
        except FileNotFoundError:
            continue
        if stat.S_IFMT(file.status.st_mode) in {stat.S_IFREG, stat.S_IFLNK, stat.S_IFDIR}:
            yield file
        if file.is_directory and enters(parts):
            names = (name for name in os.listdir(path) if name != ".git" and not name.endswith(COPIES))  # noqa: PTH208
            pending += ((*parts, name) for name in sorted(names, reverse=True))


def within_limit(files: Iterable[LocalFile]) -> list[LocalFile]:
    """Return `files`. Raises PayloadTooLargeError as soon as they are more than one archive holds."""
    taken: list[LocalFile] = []
    content_bytes = 0
    for file in files:
        content_bytes += file.size
        if content_bytes > ARCHIVE_BYTES_MAX:
            raise PayloadTooLargeError(f"has more than the {format_bytes(ARCHIVE_BYTES_MAX)} that a deploy can send")
        if content_bytes + (len(taken) + 1) * _ENTRY_BYTES > ARCHIVE_BYTES_MAX:
            raise PayloadTooLargeError(
                f"has more than {len(taken)} files, which is too many for a deploy: it can send "
                f"{format_bytes(ARCHIVE_BYTES_MAX)}, and each file counts {format_bytes(_ENTRY_BYTES)} extra"
            )
        taken.append(file)
    return taken


def seed_digest(files: Iterable[LocalFile]) -> str:
    """Hash what git would keep of `files`; empty if there are only placeholders. Stored digests depend on this."""
    digest = hashlib.sha256()
    has_files = False
    for file in files:
        if not file.is_directory and not file.is_placeholder:
            has_files = True
            is_link = stat.S_ISLNK(file.status.st_mode)
            content = os.fsdecode(safe_paths.link_target(file.path)) if is_link else _sha256(file).hex()
            digest.update(repr((file.parts, bool(file.status.st_mode & stat.S_IXUSR), content)).encode())
    return f"sha256:{digest.hexdigest()}" if has_files else ""


def pack_seed(files: Iterable[LocalFile], output: IO[bytes]) -> None:
    """Write `files` as a tar archive, with their modes and numeric owners."""
    with tarfile.TarFile(fileobj=output, mode="w", copybufsize=_CHUNK_BYTES) as tar:
        for file in files:
            tar.add(file.path, "/".join(("files", *file.parts)), recursive=False, filter=_without_owner_names)


def _without_owner_names(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uname = member.gname = ""
    return member


def describe(files: Iterable[LocalFile], *, is_from_git: bool) -> dict[bytes, SentFile]:
    """Return the entries of a manifest. Raises PayloadTooLargeError."""
    described: dict[bytes, SentFile] = {}
    for file in files:
        if len(described) >= FILES_MAX:
            raise PayloadTooLargeError(f"has more than the {FILES_MAX} files that a deploy can send")
        is_link = stat.S_ISLNK(file.status.st_mode)
        mode = file.status.st_mode & 0o777
        if is_link:
            mode = 0o777
        elif is_from_git:  # so that the manifest does not depend on who has checked the files out
            mode = 0o755 if mode & stat.S_IXUSR else 0o644
        described[os.fsencode("/".join(file.parts))] = SentFile(_sha256(file), mode, is_link)
    return described


def pack_manifest(root: Path, manifest: Manifest, output: IO[bytes]) -> None:
    """Write the blob of `manifest`, whose files are at `root`. Raises ConflictError if one has changed meanwhile."""
    with zipfile.ZipFile(output, "w") as archive:
        archive.writestr(zipfile.ZipInfo(MANIFEST_MEMBER), encode_manifest(manifest))
        by_content = {file.sha256: (name, file) for name, file in sorted(manifest.files.items())}
        for sha256, (name, file) in by_content.items():
            path = root / os.fsdecode(name)
            found = hashlib.sha256()
            with io.BytesIO(safe_paths.link_target(path)) if file.is_link else path.open("rb") as content:
                chunk = content.read(_CHUNK_BYTES)
                with archive.open(_member(sha256.hex(), chunk), "w") as packed:
                    while chunk:
                        found.update(chunk)
                        packed.write(chunk)
                        chunk = content.read(_CHUNK_BYTES)
            if found.digest() != sha256:
                raise ConflictError(f"{path} changed while it was read; nothing was changed", hint="deploy again")


def _member(name: str, first_chunk: bytes) -> zipfile.ZipInfo:
    """Return the entry for a file. Deflate is slowest where it gains nothing, as for pictures and videos."""
    member = zipfile.ZipInfo(name)
    sample = first_chunk[-_SAMPLE_BYTES:]
    if len(sample) < _SAMPLE_BYTES or len(zlib.compress(sample, 1)) < 0.9 * _SAMPLE_BYTES:
        member.compress_type = zipfile.ZIP_DEFLATED
        member.compress_level = 1
    return member


def notable_permissions(files: Iterable[LocalFile], mounted: Iterable[Parts]) -> dict[str, Permissions]:
    """Return those of the `mounted` directories, and of others that have been given to another user or to all."""
    always = set(mounted)
    seen: dict[Parts, tuple[int, bool]] = {}
    found: dict[str, Permissions] = {}
    for file in files:
        if not file.is_directory:
            continue
        status = file.status
        is_open = bool(status.st_mode & stat.S_IWOTH)
        seen[file.parts] = status.st_uid, is_open
        name = "/".join(file.parts)
        is_notable = file.parts in always or seen[file.parts] != seen[file.parts[:-1]]
        if is_notable and name.isprintable() and len(found) < _PERMISSIONS_MAX:
            is_deliberate = is_open or status.st_uid != os.geteuid()
            mode = status.st_mode & 0o777
            found[name] = Permissions(uid=status.st_uid, gid=status.st_gid, mode=mode, is_deliberate=is_deliberate)
    return found


def _sha256(file: LocalFile) -> bytes:
    if stat.S_ISLNK(file.status.st_mode):
        return hashlib.sha256(safe_paths.link_target(file.path)).digest()
    with file.path.open("rb") as content:
        return hashlib.file_digest(content, "sha256").digest()
