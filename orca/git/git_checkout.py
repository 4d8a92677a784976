"""Check out untrusted commits with the installed git, and find the submodules and LFS files that they refer to."""

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

import trio

from orca.errors import InvalidRequestError, PayloadTooLargeError
from orca.host.child_processes import helper_process, last_line, run_program

FILES_MAX: Final = 200_000
BYTES_MAX: Final = 4 * 2**30
_SUBJECT_CHARACTERS_MAX: Final = 200
_POINTER_BYTES_MAX: Final = 1024
_POINTER_VERSION: Final = re.compile(
    rb"(\xef\xbb\xbf)?\s*version https?://(git-lfs\.github\.com|hawser\.github\.com|git-media\.io)/"
)
_POINTER_OBJECT: Final = re.compile(rb"\soid sha256:([0-9a-f]{64})\s+size ([0-9]+)")


class LfsObject(NamedTuple):
    """The content that a Git LFS pointer stands for. `oid` is its SHA-256."""

    oid: str
    size: int


@dataclass
class MissingContent:
    """The commit of each submodule, whose directory is empty, and the object of each file that is an LFS pointer."""

    submodules: dict[Path, str] = field(default_factory=dict)
    pointers: dict[Path, LfsObject] = field(default_factory=dict)


async def run_git(environ: Mapping[str, str], *words: str) -> str:
    """Run git and return its output. Raises InvalidRequestError with its last error line."""
    done = await run_program(["git", *words], env=environ)
    if done.returncode:
        reason = last_line(done.stderr) or f"exit code {done.returncode}"
        raise InvalidRequestError(f"cannot check out the commit: {reason}")
    return os.fsdecode(done.stdout).strip()


async def describe_commit(environ: Mapping[str, str], commit: str) -> str:
    """Return the short ID and the subject of `commit`."""
    subject = await run_git(environ, "log", "-1", "--format=%h %s", f"{commit}^{{commit}}")
    return os.fsencode(subject).decode(errors="replace")[:_SUBJECT_CHARACTERS_MAX]


def checkout_path(folder: Path) -> Path:
    """Return where the files are in the scratch directory of a deploy."""
    return folder.resolve() / "tree"


class Checkout:
    """A new `tree` in the scratch directory `folder`. The size limits apply to the sum of all that is added to it."""

    def __init__(self, folder: Path) -> None:
        self.tree = checkout_path(folder)
        self.tree.mkdir()
        self._index = folder / "index"
        self._files = 0
        self._size_bytes = 0

    def count(self, *, files: int = 0, size_bytes: int = 0) -> None:
        """Account for content before it is written. Raises PayloadTooLargeError."""
        self._files += files
        self._size_bytes += size_bytes
        if self._files > FILES_MAX or self._size_bytes > BYTES_MAX:
            raise PayloadTooLargeError(
                f"the commit is too large: the limit is {FILES_MAX} files and {BYTES_MAX >> 30} GiB, "
                "including submodules and LFS files"
            )

    async def add(self, environ: Mapping[str, str], commit: str, directory: Path) -> MissingContent:
        """Write the files of `commit` into `directory`. `environ` selects the repository. Raises OrcaError."""
        submodules, small_files = await self._measure(environ, commit, directory)
        environ = {**environ, "GIT_INDEX_FILE": str(self._index)}
        await run_git(environ, "read-tree", commit)
        await run_git(environ, f"--work-tree={directory}", "checkout-index", "--all", "--force")
        return await trio.to_thread.run_sync(_find_missing, submodules, small_files)

    async def _measure(
        self, environ: Mapping[str, str], commit: str, directory: Path
    ) -> tuple[dict[Path, str], list[Path]]:
        """Count the entries of `commit`, and return its submodules and the files that are small enough to be pointers.

        A tiny repository can expand to any number of files and directories, so the listing is read as a stream.
        """
        submodules: dict[Path, str] = {}
        small_files: list[Path] = []
        command = ["git", "ls-tree", "-r", "-t", "-l", "-z", "--full-tree", commit]
        async with helper_process(command, env=environ) as listing:
            assert listing.stdout is not None, "stdout is a pipe"
            rest = b""
            async for chunk in listing.stdout:
                *entries, rest = (rest + chunk).split(b"\0")
                for entry in entries:
                    facts, _, name = os.fsdecode(entry).partition("\t")
                    mode, kind, oid, size = facts.split()
                    size_bytes = int(size) if size.isdecimal() else 0
                    self.count(files=1, size_bytes=size_bytes + len(name))
                    if kind == "commit":
                        submodules[directory / name] = oid
                    elif mode.startswith("100") and size_bytes < _POINTER_BYTES_MAX:
                        small_files.append(directory / name)
            if await listing.wait():
                raise InvalidRequestError(f"cannot check out {commit[:12]}: it is not a complete commit")
        return submodules, small_files


def _find_missing(submodules: dict[Path, str], small_files: list[Path]) -> MissingContent:
    # A forged tree can have a symbolic link under the name of another entry. Filling that would write outside the tree.
    for path in (*submodules, *small_files):
        if os.path.realpath(path) != str(path):
            raise InvalidRequestError(f"cannot check out the commit: {path.name!r} collides with a symbolic link")

    missing = MissingContent(submodules)
    for file in small_files:
        with file.open("rb") as stream:
            start = stream.read(_POINTER_BYTES_MAX)
        if _POINTER_VERSION.match(start) and (found := _POINTER_OBJECT.search(start)):
            missing.pointers[file] = LfsObject(found[1].decode(), int(found[2]))
    return missing
