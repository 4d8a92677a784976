"""Volume backups, encrypted like cluster backups.

The tar contains the metadata in `volume.json`, then the files under `volume/` with their owners and modes.
"""

import tarfile
from collections.abc import Generator, Iterator
from itertools import chain
from pathlib import Path
from typing import IO, Final

import msgspec

from orca.backups.encryption import CHUNK_BYTES, Sink, encrypt, member, open_encrypted
from orca.errors import InvalidRequestError, OrcaError
from orca.model.backups.views import BACKUP_FORMAT, VolumeContents

ABOUT: Final = "volume.json"
FILES: Final = "volume"
_ABOUT_BYTES_MAX: Final = 2**20


def write_volume(sink: Sink, recipient: str, about: VolumeContents, tar: Iterator[bytes]) -> None:
    """Encrypt `tar`, whose files are under `volume/`, to `recipient`. Errors from `sink` and `tar` propagate."""
    text = msgspec.json.format(msgspec.json.encode(about)) + b"\n"
    encrypt(sink, recipient, chain(member(ABOUT, text), tar))


def is_of_volume(path: Path, key: str) -> bool:
    """Return whether `path` starts like a volume backup. An unreadable file does not."""
    try:
        with open_encrypted(path, key) as plain, tarfile.open(fileobj=plain.stream, mode="r|gz") as tar:
            first = tar.next()
            return first is not None and first.name == ABOUT
    except OrcaError, tarfile.TarError, EOFError:
        return False


def read_volume(path: Path, key: str) -> VolumeContents:
    """Verify the whole file and return its metadata. Raises like `read_backup`."""
    with open_encrypted(path, key) as plain:
        return plain.check(lambda: _read(plain.stream, str(path)))


def packed_files(path: Path, key: str) -> Generator[bytes]:
    """Yield the decrypted, still gzipped tar. Raises like `read_backup`, possibly after the last chunk."""
    with open_encrypted(path, key) as plain:
        while piece := plain.stream.read(CHUNK_BYTES):
            yield piece
        plain.end()


def _read(stream: IO[bytes], name: str) -> VolumeContents:
    with tarfile.open(fileobj=stream, mode="r|gz") as tar:
        first = tar.next()
        file = None if first is None else tar.extractfile(first)
        if first is None or file is None or first.name != ABOUT or first.size > _ABOUT_BYTES_MAX:
            raise InvalidRequestError(
                f"{name} is not a volume backup", hint="see its contents with `orca backup inspect FILE`"
            )
        about = msgspec.json.decode(file.read(), type=VolumeContents)
        if about.format > BACKUP_FORMAT:
            raise InvalidRequestError(
                f"{name} was created by release {about.release[:40]}; install that release or a newer one"
            )
        files = size = 0
        while (one := tar.next()) is not None:
            files += not one.isdir()
            size += one.size
        return msgspec.structs.replace(about, files=files, size_bytes=size)
