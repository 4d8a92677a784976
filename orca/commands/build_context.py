"""List a build context, without what `.dockerignore` excludes and without Orca's copies of volumes."""

import os
import posixpath
import stat
from collections.abc import Collection, Generator, Iterator
from contextlib import contextmanager
from operator import itemgetter
from pathlib import Path, PurePosixPath
from typing import NamedTuple

import msgspec

from orca.commands.build_requests import request_of
from orca.commands.dockerignore import IgnoreRules
from orca.errors import InvalidRequestError, Problem
from orca.model.images.build import CONTEXTS_DIRECTORY, BuildSpec
from orca.model.images.build_request import ImageBuild
from orca.model.volumes.storage import COPIES
from orca.specs.local_files import read_bounded
from orca.specs.text_decoding import SPEC_BYTES_MAX
from orca.text import decode_text

type _Found = tuple[str, os.DirEntry[str]]
"""An entry with its path in the context."""


class ContextEntry(msgspec.Struct, frozen=True, gc=False):
    """A file, directory or link at `path`, which has the `name` in the archive.

    `size` is that of the content to send. A context may have 100,000 entries, so the collector does not track them.
    """

    path: str
    name: str
    status: os.stat_result
    size: int


class _Context(NamedTuple):
    """A local context. The paths in `always` are sent whatever the rules say, and all names get the `prefix`."""

    root: Path
    rules_path: Path
    always: Collection[str] = ()
    prefix: str = ""


def context_entries(build: BuildSpec, request: ImageBuild) -> list[ContextEntry]:
    """Return what is sent for all local contexts of `build`, parents first. Blocks. Raises InvalidRequestError."""
    entries = []
    for context in _contexts_of(build, request):
        rules = _read_rules(context.rules_path)
        with _reading(context):
            for path, found in _walk(context, rules, build.left_out):
                status = found.stat(follow_symlinks=False)
                has_content = stat.S_ISREG(status.st_mode) and (path in context.always or not rules.empties(path))
                size = status.st_size if has_content else 0
                entries.append(ContextEntry(found.path, context.prefix + path, status, size))
    return entries


def context_paths(build: BuildSpec) -> list[str]:
    """Return the paths of `context_entries`, in a fraction of its time. Blocks. Raises InvalidRequestError."""
    paths = []
    for context in _contexts_of(build, request_of(build)):
        with _reading(context):
            paths += [found.path for _, found in _walk(context, _read_rules(context.rules_path), build.left_out)]
    return paths


def _contexts_of(build: BuildSpec, request: ImageBuild) -> list[_Context]:
    contexts = [] if build.options.url else [_main_context(build, request)]
    for index, root in enumerate(map(Path, build.directories)):
        _check_directory(root)
        contexts.append(_Context(root, root / ".dockerignore", prefix=f"{CONTEXTS_DIRECTORY}/{index}/"))
    return contexts


def _main_context(build: BuildSpec, request: ImageBuild) -> _Context:
    root = Path(build.context)
    _check_directory(root)
    if build.options.dockerfile_text:
        return _Context(root, root / ".dockerignore")
    if request.options.dockerfile_text:
        return _Context(root, ignore_file(root, build.dockerfile))

    dockerfile = request.dockerfile
    if not (root / dockerfile).is_file():
        raise InvalidRequestError(f"{root / dockerfile} does not exist", hint="set its path with build.dockerfile")
    # The builder reads the Dockerfile and its ignore file, and then leaves them out if they are ignored.
    rules = ignore_file(root, dockerfile)
    linked_rules = os.path.relpath(os.path.realpath(rules), os.path.realpath(root))
    return _Context(root, rules, (posixpath.normpath(dockerfile), os.path.relpath(rules, root), linked_rules))


def ignore_file(root: Path, dockerfile: str) -> Path:
    """Return the ignore file that applies: the Dockerfile's own if it has one, else that of the context."""
    own = root / f"{dockerfile}.dockerignore"
    return own if own.exists() else root / ".dockerignore"


def _check_directory(root: Path) -> None:
    if not root.is_dir():
        raise InvalidRequestError(f"build context {root} is not a directory")


@contextmanager
def _reading(context: _Context) -> Generator[None]:
    try:
        yield
    except OSError as error:
        raise InvalidRequestError(
            f"cannot read {error.filename}: {error.strerror}",
            hint=f"if the build does not need it, exclude it in {context.rules_path}",
        ) from error


def _walk(context: _Context, rules: IgnoreRules, left_out: Collection[str]) -> Iterator[_Found]:
    """Yield what is sent of a context and the directories above it, in a stable order. Raises OSError."""
    needed = {str(place) for path in map(PurePosixPath, context.always) for place in (path, *path.parents)}
    pending = _read_directory(context.root, "", rules)
    excluded_parents: list[_Found] = []
    while pending:
        path, found = pending.pop()
        while excluded_parents and not path.startswith(f"{excluded_parents[-1][0]}/"):
            excluded_parents.pop()

        is_directory = found.is_dir(follow_symlinks=False)
        is_included = path in needed or not rules.excludes(path)
        if is_directory and (is_included or rules.may_include_below(path)):
            pending += _read_directory(context.root, path, rules)
        if not is_included:
            if is_directory:
                excluded_parents.append((path, found))
            continue

        # An excluded directory is sent once an exception includes something in it.
        yield from excluded_parents
        excluded_parents.clear()
        is_special = not (is_directory or found.is_file(follow_symlinks=False) or found.is_symlink())
        if not is_special and context.prefix + path not in left_out:
            yield path, found


def _read_directory(root: Path, directory: str, rules: IgnoreRules) -> list[_Found]:
    """List a directory in descending order. An excluded one need not be readable. Raises OSError."""
    prefix = f"{directory}/" if directory else ""
    try:
        with os.scandir(root / directory) as entries:
            # The rule that keeps `data` out of an image does not match the copies of `data` beside it.
            listed = [(prefix + entry.name, entry) for entry in entries if not entry.name.endswith(COPIES)]
    except PermissionError:
        if directory and rules.excludes(directory):
            return []
        raise
    return sorted(listed, key=itemgetter(0), reverse=True)


def _read_rules(path: Path) -> IgnoreRules:
    try:
        content = read_bounded(path, SPEC_BYTES_MAX, "an ignore file")
        return IgnoreRules(decode_text(content, str(path), is_lenient=True))
    except FileNotFoundError:
        return IgnoreRules("")
    except (OSError, ValueError) as error:
        problem = Problem(message=str(error), file=str(path))
        raise InvalidRequestError(f"cannot use {path}: {error}", problems=(problem,)) from error


def local_paths(build: BuildSpec) -> list[Path]:
    """List the paths that sending `build` follows. Everything below a context is sent without following links."""
    roots = [Path(one) for one in (*(() if build.options.url else (build.context,)), *build.directories)]
    paths = [path for root in roots for path in (root, root / ".dockerignore")]
    if not (build.options.url or build.options.dockerfile_text):
        dockerfile = Path(build.context, build.dockerfile)
        paths += [dockerfile, *(Path(f"{one}.dockerignore") for one in (dockerfile, os.path.realpath(dockerfile)))]
    return paths
