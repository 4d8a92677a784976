"""List a build context, without what `.dockerignore` excludes and without Orca's copies of volumes."""

import os
import posixpath
import stat
from collections.abc import Collection, Iterable
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from orca.commands.build_requests import request_of
from orca.commands.dockerignore import IgnoreRules
from orca.errors import InvalidRequestError, Problem
from orca.model.build import CONTEXTS_DIRECTORY, BuildSpec
from orca.model.core_api_view import ImageBuild
from orca.model.storage import COPIES
from orca.specs.local_files import read_bounded
from orca.specs.text_decoding import SPEC_BYTES_MAX
from orca.text import decode_text


class ContextEntry(NamedTuple):
    """A file, directory or link at `path`, which has the `name` in the archive."""

    path: str
    name: str
    status: os.stat_result


def list_context(root: Path, dockerfile: str) -> list[tuple[str, os.stat_result]]:
    """Return the relative path and status of every entry to send, parents first, in a stable order.

    The Dockerfile and its ignore file are always included: the builder reads them, and then leaves them out if they
    are ignored. Blocks. Raises InvalidRequestError if the directory or one of these files is unusable.
    """
    _check_directory(root)
    if not (root / dockerfile).is_file():
        raise InvalidRequestError(f"{root / dockerfile} does not exist", hint="set its path with build.dockerfile")
    rules = ignore_file(root, dockerfile)
    linked_rules = os.path.relpath(os.path.realpath(rules), os.path.realpath(root))
    return _list(root, rules, (posixpath.normpath(dockerfile), os.path.relpath(rules, root), linked_rules))


def ignore_file(root: Path, dockerfile: str) -> Path:
    """Return the ignore file that applies: the Dockerfile's own if it has one, else that of the context."""
    own = root / f"{dockerfile}.dockerignore"
    return own if own.exists() else root / ".dockerignore"


def _check_directory(root: Path) -> None:
    if not root.is_dir():
        raise InvalidRequestError(f"build context {root} is not a directory")


def _list(root: Path, rules_path: Path, always: Collection[str] = ()) -> list[tuple[str, os.stat_result]]:
    """List the entries that the rules include, the paths in `always`, and the directories above both."""
    _check_directory(root)
    rules = _read_rules(rules_path)
    needed = {str(place) for path in map(PurePosixPath, always) for place in (path, *path.parents)}
    kept: dict[str, os.stat_result] = {}
    pending = [""]
    while pending:
        directory = pending.pop()
        try:
            for entry in _read_directory(root, directory, rules):
                path = f"{directory}/{entry.name}" if directory else entry.name
                is_included = path in needed or not rules.excludes(path)
                if entry.is_dir(follow_symlinks=False) and (is_included or rules.may_include_below(path)):
                    pending.append(path)
                if not is_included:
                    continue

                kept[path] = entry.stat(follow_symlinks=False)
                parent = directory
                while parent and parent not in kept:
                    kept[parent] = (root / parent).lstat()
                    parent = posixpath.dirname(parent)
        except OSError as error:
            raise InvalidRequestError(
                f"cannot read {error.filename}: {error.strerror}",
                hint=f"if the build does not need it, exclude it in {rules_path}",
            ) from error

    for path, status in kept.items():
        if stat.S_ISREG(status.st_mode) and path not in always and rules.empties(path):
            kept[path] = os.stat_result((*status[: stat.ST_SIZE], 0, *status[stat.ST_SIZE + 1 :]))
    return sorted(kept.items(), key=lambda item: item[0].replace("/", "\0"))


def _read_directory(root: Path, directory: str, rules: IgnoreRules) -> list[os.DirEntry[str]]:
    """List a directory without Orca's copies of volumes. An excluded one need not be readable. Raises OSError."""
    try:
        with os.scandir(root / directory) as entries:
            # The rule that keeps `data` out of an image does not match the copies of `data` beside it.
            return [entry for entry in entries if not entry.name.endswith(COPIES)]
    except PermissionError:
        if directory and rules.excludes(directory):
            return []
        raise


def _read_rules(path: Path) -> IgnoreRules:
    try:
        content = read_bounded(path, SPEC_BYTES_MAX, "an ignore file")
        return IgnoreRules(decode_text(content, str(path), is_lenient=True))
    except FileNotFoundError:
        return IgnoreRules("")
    except (OSError, ValueError) as error:
        problem = Problem(message=str(error), file=str(path))
        raise InvalidRequestError(f"cannot use {path}: {error}", problems=(problem,)) from error


def context_entries(build: BuildSpec, request: ImageBuild) -> list[ContextEntry]:
    """Return what is sent for all local contexts of `build`. Blocks. Raises InvalidRequestError."""
    root = Path(build.context)
    if build.options.url:
        listed = []
    elif build.options.dockerfile_text:
        listed = _list(root, root / ".dockerignore")
    elif request.options.dockerfile_text:
        listed = _list(root, ignore_file(root, build.dockerfile))
    else:
        listed = list_context(root, request.dockerfile)

    found = [entry for entry in _entries(root, listed) if entry.name not in build.left_out]
    for index, other in enumerate(map(Path, build.directories)):
        found += _entries(other, _list(other, other / ".dockerignore"), f"{CONTEXTS_DIRECTORY}/{index}/")
    return found


def context_paths(build: BuildSpec) -> list[str]:
    """Return the files and directories that are sent for `build`. Blocks. Raises InvalidRequestError."""
    return [entry.path for entry in context_entries(build, request_of(build))]


def _entries(root: Path, listed: Iterable[tuple[str, os.stat_result]], prefix: str = "") -> list[ContextEntry]:
    """Leave out sockets, pipes and devices."""
    return [
        ContextEntry(f"{root}/{path}", prefix + path, status)
        for path, status in listed
        if stat.S_IFMT(status.st_mode) in {stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK}
    ]


def local_paths(build: BuildSpec) -> list[Path]:
    """List the paths that sending `build` follows. Everything below a context is sent without following links."""
    roots = [Path(one) for one in (*(() if build.options.url else (build.context,)), *build.directories)]
    paths = [path for root in roots for path in (root, root / ".dockerignore")]
    if not (build.options.url or build.options.dockerfile_text):
        dockerfile = Path(build.context, build.dockerfile)
        paths += [dockerfile, *(Path(f"{one}.dockerignore") for one in (dockerfile, os.path.realpath(dockerfile)))]
    return paths
