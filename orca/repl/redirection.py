"""Redirect the shell's standard output, and that of its child processes, to a file."""

import os
import sys
from collections.abc import Generator
from contextlib import contextmanager

from orca.errors import InvalidRequestError
from orca.repl.pipeline import Redirect


@contextmanager
def redirected(redirect: Redirect | None) -> Generator[None, None, None]:
    """Apply `redirect`, if there is one. Raises InvalidRequestError if the file cannot be written."""
    if redirect is None:
        yield
        return
    flags = os.O_WRONLY | os.O_CREAT | (os.O_APPEND if redirect.appends else os.O_TRUNC)
    try:
        file = os.open(os.path.expanduser(redirect.path), flags, 0o666)  # noqa: PTH111 - keeps an unknown ~user
    except (OSError, ValueError) as error:
        raise _unwritable(redirect, error) from error
    sys.stdout.flush()
    stdout = sys.stdout.fileno()
    original = os.dup(stdout)
    os.dup2(file, stdout)
    os.close(file)
    try:
        yield
        sys.stdout.flush()
    except OSError as error:
        raise _unwritable(redirect, error) from error
    finally:
        os.dup2(original, stdout)
        os.close(original)


def _unwritable(redirect: Redirect, error: Exception) -> InvalidRequestError:
    return InvalidRequestError(f"cannot write {redirect.path}: {getattr(error, 'strerror', None) or error}")
