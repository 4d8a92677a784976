"""Resolve a guest's path without leaving the directory that it starts from.

The kernel never sees `..` or follows a link: each directory is opened on its own with O_NOFOLLOW, so a concurrent
rename or new link cannot redirect the walk.
"""

import contextlib
import errno
import os
from collections.abc import Iterator
from typing import Final

_LINKS_MAX: Final = 40
_PATH_CHARS_MAX: Final = 4096
_DEPTH_MAX: Final = 128
_DIRECTORY: Final = getattr(os, "O_PATH", os.O_RDONLY) | os.O_DIRECTORY | os.O_NOFOLLOW


def os_error(number: int) -> OSError:
    """Return the exception for an errno."""
    return OSError(number, os.strerror(number))


@contextlib.contextmanager
def resolve_beneath(root: int, path: str, *, follow: bool = False) -> Iterator[tuple[int, str]]:
    """Yield an open directory and the name of `path` in it, which the caller must use without following links.

    With `follow`, a link in the last position is resolved too. Raises OSError, with EPERM if the path leaves `root`.
    """
    opened: list[int] = []
    try:
        name = _walk(root, opened, path, follow)
        yield (opened[-1] if opened else root), name
    finally:
        for directory in opened:
            os.close(directory)


def _walk(root: int, opened: list[int], path: str, follow: bool) -> str:
    pending, links = _reversed_names(path), 0
    while pending:
        name, directory = pending.pop(), opened[-1] if opened else root
        if name == "..":
            if not opened:
                raise os_error(errno.EPERM)
            os.close(opened.pop())
        elif name != ".":
            target = _link_target(directory, name) if pending or follow else None
            if target is not None:
                links += 1
                if links > _LINKS_MAX:
                    raise os_error(errno.ELOOP)
                pending += _reversed_names(target)
            elif not pending:
                return name
            elif len(opened) >= _DEPTH_MAX:
                raise os_error(errno.ENAMETOOLONG)
            else:
                opened.append(os.open(name, _DIRECTORY, dir_fd=directory))
    return "."


def _reversed_names(path: str) -> list[str]:
    """Split a path. A trailing slash becomes `.`, so that the name before it must be a directory."""
    if not path:
        raise os_error(errno.ENOENT)
    if path.startswith("/"):
        raise os_error(errno.EPERM)
    if "\0" in path:
        raise os_error(errno.EINVAL)
    if len(path) > _PATH_CHARS_MAX:
        raise os_error(errno.ENAMETOOLONG)
    return [name or "." for name in reversed(path.split("/"))]


def _link_target(directory: int, name: str) -> str | None:
    try:
        return os.readlink(name, dir_fd=directory)
    except OSError:
        return None  # not a link; the next operation reports any other problem
