"""Identify the checkout that a deploy comes from, and ask git about its files. Blocks; call from a thread."""

import hashlib
import os
import secrets
import socket
import subprocess
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

from orca.git.tracked_files import TrackedFiles
from orca.specs.env_file import decode_env
from orca.specs.stored_variables import Checkout

_GIT_TIMEOUT_S: Final = 20.0
_MARKER: Final = "orca-checkout"
_IDENTITY_LENGTH: Final = 16


def checkout_at(directory: Path, tracked: TrackedFiles) -> Checkout:
    """Describe the checkout whose project is in `directory`, a path without links. Raises InvalidRequestError."""
    top = tracked.repository_of(directory)
    if top is None:
        here = Path(os.path.realpath(os.curdir))
        below = directory.relative_to(here) if directory.is_relative_to(here) else os.curdir
        return Checkout(identity=_identity(directory, socket.gethostname()), directory=str(below))

    def is_tracked(key: str) -> bool:
        # A commit has a linked file only if it has both ends of the link.
        paths = (Path(os.path.normpath(directory / key)), Path(os.path.realpath(directory / key)))
        return all(path.is_relative_to(top) and tracked.is_tracked(path) for path in paths)

    def is_ignored(key: str) -> bool:
        return _git(directory, "check-ignore", "--", f"./{key}") is not None

    def committed_text(key: str) -> str | None:
        file = Path(os.path.realpath(directory / key))
        content = _git(file.parent, "cat-file", "blob", f"HEAD:./{file.name}")
        return None if content is None else decode_env(content, key)

    # Many services may name one file, and git need not be asked for each.
    return Checkout(
        identity=_repository_identity(top),
        directory=str(directory.relative_to(top)),
        is_repository=True,
        is_tracked=cache(is_tracked),
        is_ignored=cache(is_ignored),
        committed_text=cache(committed_text),
    )


def _repository_identity(top: Path) -> str:
    """Return the same for a checkout that was moved, and another for a clone, a copy or a second worktree.

    A file in the git directory has a random text, because a fresh clone can get the inodes of a deleted one.
    """
    git_directory = _git(top, "rev-parse", "--absolute-git-dir")
    if git_directory is not None:
        marker = Path(os.fsdecode(git_directory.removesuffix(b"\n")), _MARKER)
        with suppress(OSError), marker.open("x") as stream:  # it exists already, or the checkout is read-only
            stream.write(f"{secrets.token_hex()}\n")
        with suppress(OSError):
            return _identity(marker, marker.read_text(errors="replace"))
    return _identity(top, socket.gethostname())


def _identity(path: Path, text: str) -> str:
    """A copy has the same `text`, but not the inode of `path`."""
    try:
        inode = path.stat().st_ino
    except OSError:  # the loader reports it
        return ""
    return hashlib.sha256(repr((text, inode)).encode()).hexdigest()[:_IDENTITY_LENGTH]


def _git(directory: Path, *words: str) -> bytes | None:
    """Return the output of git, or None if it fails."""
    command = ["git", "-C", str(directory), *words]
    try:
        return subprocess.run(command, capture_output=True, timeout=_GIT_TIMEOUT_S, check=True).stdout  # noqa: S603
    except OSError, ValueError, subprocess.SubprocessError:
        return None
