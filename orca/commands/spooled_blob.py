"""Keep an archive in a temporary file until it is uploaded, so that a deploy's memory does not grow with its files."""

import errno
import hashlib
import tempfile
import weakref
from collections.abc import AsyncGenerator, Callable
from typing import IO, Final

import trio

from orca.errors import InvalidRequestError
from orca.model.ids import BlobDigest

_IN_MEMORY_BYTES_MAX: Final = 2**20
_CHUNK_BYTES: Final = 2**20


class SpooledBlob:
    """What `pack` writes. Creating one blocks, and raises InvalidRequestError or whatever `pack` raises."""

    def __init__(self, pack: Callable[[IO[bytes]], None]) -> None:
        self._file = tempfile.SpooledTemporaryFile(_IN_MEMORY_BYTES_MAX)  # noqa: SIM115 - it lives as long as this
        weakref.finalize(self, self._file.close)
        try:
            pack(self._file)
            self._file.flush()
        except OSError as error:
            if error.errno not in {errno.ENOSPC, errno.EDQUOT}:
                raise
            message = f"cannot pack the files in {tempfile.gettempdir()}: {error.strerror}"
            raise InvalidRequestError(message, hint="free some space, or set TMPDIR") from error

        self._size = self._file.tell()
        self._file.seek(0)
        self.digest = BlobDigest(f"sha256:{hashlib.file_digest(self._file, 'sha256').hexdigest()}")

    def __len__(self) -> int:
        return self._size

    async def chunks(self) -> AsyncGenerator[bytes]:
        """Yield the content."""
        self._file.seek(0)
        while chunk := await trio.to_thread.run_sync(self._file.read, _CHUNK_BYTES):
            yield chunk
