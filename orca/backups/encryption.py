"""Streaming age encryption and decryption of a gzipped tar. Blocks, and uses bounded memory."""

import os
import tarfile
import threading
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Final, Protocol

import pyrage

from orca.backups.recovery_key import identity_in
from orca.errors import UNREADABLE, ForbiddenError, InvalidRequestError, OrcaError

CHUNK_BYTES: Final = 64 * 1024
_OTHER_COPY: Final = "use another copy of the backup"


class Sink(Protocol):
    """Destination of the encrypted file."""

    def write(self, piece: bytes, /) -> object:
        """Write all of `piece`, or raise."""
        ...


def encrypt(sink: Sink, recipient: str, pieces: Iterator[bytes]) -> None:
    """Compress the tar in `pieces`, encrypt it to `recipient` and write it to `sink`. Errors from both propagate."""
    source, guarded = _Source(_gzipped(pieces)), _Guarded(sink)
    to = pyrage.x25519.Recipient.from_str(recipient)
    try:
        pyrage.encrypt_io(source, guarded, [to])
    finally:
        # The library turns Python exceptions into strings, and ignores a failure on the last chunk.
        failure = source.failure or guarded.failure
        if failure is not None:
            raise failure


def member(name: str, content: bytes) -> Iterator[bytes]:
    """Yield a tar member for a small file."""
    yield head(name, len(content))
    for start in range(0, len(content), CHUNK_BYTES):
        yield content[start : start + CHUNK_BYTES]
    yield padding(len(content))


def head(name: str, size: int) -> bytes:
    """Return the tar header for a file of `size` bytes."""
    found = tarfile.TarInfo(name)
    found.size, found.mode = size, 0o600
    return found.tobuf(tarfile.GNU_FORMAT)


def padding(size: int) -> bytes:
    """Return the tar padding that follows a file of `size` bytes."""
    return bytes(-size % tarfile.BLOCKSIZE)


def _gzipped(pieces: Iterator[bytes]) -> Iterator[bytes]:
    deflater = zlib.compressobj(level=1, wbits=31)
    for piece in pieces:
        yield deflater.compress(piece)
    yield deflater.flush()


class _Source:
    """File-like reader over an iterator of chunks."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._rest = b""
        self.failure: BaseException | None = None

    def read(self, size: int) -> bytes:
        """Read up to `size` bytes; empty at EOF."""
        try:
            while not self._rest:
                self._rest = next(self._pieces)
        except StopIteration:
            return b""
        except BaseException as error:
            self.failure = error
            raise
        given, self._rest = self._rest[:size], self._rest[size:]
        return given


class _Guarded:
    """Sink wrapper that records the exception of a failed write."""

    def __init__(self, sink: Sink) -> None:
        self._sink = sink
        self.failure: BaseException | None = None

    def write(self, piece: bytes) -> int:
        """Write all of `piece`."""
        try:
            self._sink.write(piece)
        except BaseException as error:
            self.failure = error
            raise
        return len(piece)

    def flush(self) -> None:
        """Do nothing; the sink's owner flushes it."""


@contextmanager
def open_encrypted(path: Path, key: str) -> Iterator[DecryptedStream]:
    """Open `path` for decryption with the recovery key `key`. Raises InvalidRequestError if it is unreadable."""
    identity = identity_in(key)
    try:
        with path.open("rb") as file, DecryptedStream(file, identity, str(path)) as plain:
            yield plain
    except OSError as error:
        raise InvalidRequestError(f"cannot read {path}: {error.strerror or error}") from error


class _Pipe:
    """Write end of a pipe."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def write(self, piece: bytes) -> None:
        """Write all of `piece`, blocking while the pipe is full."""
        rest = memoryview(piece)
        while rest:
            rest = rest[os.write(self._descriptor, rest) :]


class DecryptedStream:
    """Decrypted stream of an age file. A background thread decrypts into a pipe."""

    def __init__(self, file: IO[bytes], identity: pyrage.x25519.Identity, name: str) -> None:
        self._source = _Watched(file)
        self._identity = identity
        self._name = name
        self._failure: Exception | None = None
        reader, self._writer = os.pipe()
        self.stream = os.fdopen(reader, "rb")
        self._thread = threading.Thread(target=self._open, name="backup-reader", daemon=True)

    def __enter__(self) -> DecryptedStream:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stream.close()
        self._thread.join()

    def _open(self) -> None:
        sink = _Guarded(_Pipe(self._writer))
        try:
            pyrage.decrypt_io(self._source, sink, [self._identity])
        except (pyrage.DecryptError, OSError) as error:
            if sink.failure is None:  # otherwise the reader closed the pipe
                self._failure = error
        finally:
            os.close(self._writer)

    def check[T](self, read: Callable[[], T]) -> T:
        """Return the result of `read`. A decryption error takes precedence over its errors."""
        made: T | InvalidRequestError
        try:
            made = read()
        except InvalidRequestError as error:
            made = error
        except (tarfile.TarError, zlib.error, EOFError, *UNREADABLE) as error:
            made = InvalidRequestError(f"{self._name} does not contain a backup: {error}")
        while self.stream.read(CHUNK_BYTES):
            pass
        self.end()
        if isinstance(made, InvalidRequestError):
            raise made
        return made

    def end(self) -> None:
        """Wait for decryption to finish and raise its error, if any."""
        self._thread.join()
        if self._failure is not None:
            raise self._explained(self._failure) from self._failure

    def _explained(self, failure: Exception) -> OrcaError:
        if not self._source.begins_as_age:
            return InvalidRequestError(f"{self._name} is not a backup: it has no age header")
        if "matching keys" in str(failure):
            return ForbiddenError(
                f"the recovery key cannot decrypt {self._name}: it belongs to another cluster, the key has been "
                "changed, or the file's header is corrupt"
            )
        if self._source.has_ended:
            return InvalidRequestError(
                f"{self._name} is truncated or corrupt near its end ({self._source.bytes_read} bytes); {_OTHER_COPY}"
            )
        return InvalidRequestError(
            f"{self._name} is corrupt within its first {self._source.bytes_read} bytes; {_OTHER_COPY}"
        )


class _Watched:
    """File wrapper that records the first bytes and the amount read."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._begin = b""
        self.bytes_read = 0
        self.has_ended = False

    def read(self, size: int) -> bytes:
        """Read up to `size` bytes."""
        piece = self._file.read(size)
        self._begin = self._begin or piece[:64]
        self.bytes_read += len(piece)
        self.has_ended = self.has_ended or not piece
        return piece

    @property
    def begins_as_age(self) -> bool:
        """Whether the file has an age v1 header."""
        return self._begin.startswith(b"age-encryption.org/v1\n")
