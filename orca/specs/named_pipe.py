"""Read a named pipe, through which password managers provide `.env`. Blocks; call from a thread."""

import os
import select
from pathlib import Path
from typing import Final

from orca.errors import InvalidRequestError, PayloadTooLargeError

SILENCE_S: Final = 20.0
"""Long enough to confirm a password manager's prompt."""


def read_pipe(pipe: Path, limit: int) -> bytes:
    """Return what the next writer sends. Raises InvalidRequestError, or PayloadTooLargeError above `limit` bytes."""
    content = b""
    try:
        with os.fdopen(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0) as stream:
            while select.select([stream], [], [], SILENCE_S)[0]:
                if (chunk := stream.read(2**16)) == b"":
                    return content
                content += chunk or b""
                if len(content) > limit:
                    raise PayloadTooLargeError(f"{pipe} is too large: the limit is {limit} bytes")
    except OSError as error:
        raise InvalidRequestError(f"cannot read {pipe}: {error.strerror or error}") from error
    raise InvalidRequestError(
        f"cannot read {pipe}: it is a named pipe, and nothing was written to it for {SILENCE_S:g} s",
        hint="start or unlock the program that provides it",
    )
