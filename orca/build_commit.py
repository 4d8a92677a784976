"""The git commit of this build. Imports nothing from Orca, because the package build runs this file on its own."""

import functools
import re
from pathlib import Path
from typing import Final

COMMIT_FILE: Final = "orca/COMMIT"
"""Holds the commit in wheels and source archives."""


@functools.cache
def commit() -> str:
    """Return this build's abbreviated commit, or an empty string if it is unknown."""
    return commit_of(Path(__file__).parent.parent)


def commit_of(root: Path) -> str:
    """Return the commit of the checkout or installation at `root`. Uncommitted changes are not detected."""
    try:
        text = _read(root / COMMIT_FILE) if (root / COMMIT_FILE).exists() else _head(root / ".git")
    except OSError, ValueError:
        return ""
    return text[:12] if re.fullmatch(r"[0-9a-f]{7,64}", text) else ""


def describe(version: str, built_from: str) -> str:
    """Return `version` with its commit, if that is known."""
    return f"{version} ({built_from})" if built_from else version


def _head(git: Path) -> str:
    """Resolve HEAD without git, which may be missing and rejects another user's checkout."""
    if git.is_file():  # a worktree or submodule
        git = git.parent / _read(git).removeprefix("gitdir: ")
    head = _read(git / "HEAD")
    if not head.startswith("ref: "):
        return head
    ref = head.removeprefix("ref: ")
    if (git / "commondir").exists():
        git /= _read(git / "commondir")
    if (git / ref).exists():
        return _read(git / ref)
    packed = (line.partition(" ") for line in _read(git / "packed-refs").splitlines())
    return next((found for found, _, name in packed if name == ref), "")


def _read(path: Path) -> str:
    return path.read_text(encoding="utf-8").strip()
