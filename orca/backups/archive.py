"""Write and read cluster backups in bounded memory. Blocks; call from a thread."""

import hashlib
import os
import tarfile
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import IO, Final

import msgspec

from orca.backups.encryption import CHUNK_BYTES, Sink, encrypt, head, member, open_encrypted, padding
from orca.errors import InvalidRequestError
from orca.model.backups.views import BACKUP_FORMAT, BackupContents
from orca.model.ids import BlobDigest

_ABOUT, _KEYS, _STATE, _CONTENTS = "about.json", "keys.json", "state", "contents/"
_ABOUT_BYTES_MAX: Final = 256 * 2**20
_STATE_BYTES_MAX: Final = 2**30


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    """A verified backup. `state` is an encoded snapshot, and `data_keys` decrypt its secrets."""

    about: BackupContents
    data_keys: dict[int, bytes]
    state: bytes

    def __repr__(self) -> str:
        return f"Backup(cluster={self.about.cluster}, index={self.about.index})"


class _About(msgspec.Struct, frozen=True, kw_only=True):
    """The fields that every format version has."""

    format: int
    release: str = "?"


def write_backup(sink: Sink, recipient: str, backup: Backup, contents: Iterable[tuple[BlobDigest, Path]]) -> None:
    """Write `backup` and `contents`, encrypted to `recipient`. Raises OSError; errors from `sink` propagate."""
    encrypt(sink, recipient, _members(backup, contents))


def _members(backup: Backup, contents: Iterable[tuple[BlobDigest, Path]]) -> Iterator[bytes]:
    keys = {str(version): b64encode(key).decode() for version, key in backup.data_keys.items()}
    yield from member(_ABOUT, msgspec.json.format(msgspec.json.encode(backup.about)) + b"\n")
    yield from member(_KEYS, msgspec.json.encode(keys) + b"\n")
    yield from member(_STATE, backup.state)
    for digest, path in contents:
        with path.open("rb") as file:
            size = os.fstat(file.fileno()).st_size
            yield head(_CONTENTS + digest.replace(":", "-"), size)
            while piece := file.read(CHUNK_BYTES):
                yield piece
        yield padding(size)
    yield bytes(2 * tarfile.BLOCKSIZE)


def read_backup(
    path: Path, key: str, take: Callable[[BlobDigest, Iterator[bytes]], None] = lambda _digest, _pieces: None
) -> Backup:
    """Decrypt and verify the whole file with the recovery key `key`, streaming each blob to `take`.

    Until this returns, the blobs are unverified and may only be stored by digest. Raises InvalidRequestError for an
    invalid, corrupt, truncated or newer backup, and ForbiddenError for the wrong key.
    """
    with open_encrypted(path, key) as plain:
        return plain.check(lambda: _read_members(plain.stream, str(path), take))


def _read_members(stream: IO[bytes], name: str, take: Callable[[BlobDigest, Iterator[bytes]], None]) -> Backup:
    with tarfile.open(fileobj=stream, mode="r|gz") as tar:
        about = _read_about(_read_member(tar, _ABOUT, _ABOUT_BYTES_MAX), name)
        keys = msgspec.json.decode(_read_member(tar, _KEYS, _ABOUT_BYTES_MAX), type=dict[int, str])
        state = _read_member(tar, _STATE, _STATE_BYTES_MAX)
        seen = 0
        while (found := tar.next()) is not None:
            file = tar.extractfile(found)
            if file is None or not found.name.startswith(_CONTENTS):
                raise InvalidRequestError(f"{name} contains the unexpected entry {found.name[:80]!r}")
            _take(BlobDigest(found.name.removeprefix(_CONTENTS).replace("-", ":", 1)), file, take)
            seen += 1
        if seen != about.contents:
            raise InvalidRequestError(f"{name} contains {seen} blobs but declares {about.contents}")
    return Backup(about=about, data_keys=_decoded(keys), state=state)


def _decoded(keys: Mapping[int, str]) -> dict[int, bytes]:
    return {version: b64decode(key, validate=True) for version, key in keys.items()}


def _read_member(tar: tarfile.TarFile, name: str, bytes_max: int) -> bytes:
    found = tar.next()
    file = None if found is None else tar.extractfile(found)
    if found is None or file is None or found.name != name or found.size > bytes_max:
        what = "nothing" if found is None else repr(found.name[:80])
        raise InvalidRequestError(f"not a cluster backup: expected {name}, found {what}")
    return file.read()


def _read_about(text: bytes, name: str) -> BackupContents:
    first = msgspec.json.decode(text, type=_About)
    if first.format > BACKUP_FORMAT:
        raise InvalidRequestError(
            f"{name} was created by release {first.release[:40]} in format {first.format}, but this release "
            f"reads format {BACKUP_FORMAT}; install that release or a newer one"
        )
    return msgspec.json.decode(text, type=BackupContents)


def _take(digest: BlobDigest, file: IO[bytes], take: Callable[[BlobDigest, Iterator[bytes]], None]) -> None:
    """Stream a blob to `take` and verify its digest."""
    hasher = hashlib.sha256()

    def pieces() -> Iterator[bytes]:
        while piece := file.read(CHUNK_BYTES):
            hasher.update(piece)
            yield piece

    given = pieces()
    take(digest, given)
    for _ in given:
        pass
    if f"sha256:{hasher.hexdigest()}" != digest:
        raise InvalidRequestError(f"blob {digest[:80]} in the backup does not match its digest")
