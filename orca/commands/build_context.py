"""Stream a build context as a tar archive, without what `.dockerignore` excludes and without Orca's copies of volumes.

Only names and sizes are kept in memory. File contents are read in chunks in a worker thread, at the receiver's pace.
"""

import os
import posixpath
import stat
import tarfile
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Generator, Iterable, Iterator
from contextlib import aclosing, closing
from functools import partial
from itertools import chain
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final

import trio

from orca.commands.build_requests import request_of
from orca.commands.dockerignore import IgnoreRules
from orca.errors import InvalidRequestError, Problem
from orca.image_build_fingerprint import read_source
from orca.model.build import CONTEXTS_DIRECTORY, BuildSpec
from orca.model.core_api_view import ImageBuild
from orca.model.storage import COPIES
from orca.specs.local_files import read_bounded
from orca.specs.text_decoding import SPEC_BYTES_MAX
from orca.text import decode_text

_CHUNK_BYTES: Final = 1 << 18
_BLOCK_BYTES: Final = 512
_Entry = tuple[Path, str, os.stat_result]
"""A file, its name in the archive, and its status."""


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
    kept: dict[str, os.stat_result] = {}
    pending = [""]
    while pending:
        directory = pending.pop()
        try:
            for entry in _read_directory(root, directory, rules):
                path = posixpath.join(directory, entry.name)
                is_needed = any(f"{needed}/".startswith(f"{path}/") for needed in always)
                is_included = is_needed or not rules.excludes(path)
                if entry.is_dir(follow_symlinks=False) and (is_included or rules.may_include_below(path)):
                    pending.append(path)
                while is_included and path and path not in kept:
                    kept[path] = (root / path).lstat()
                    path = posixpath.dirname(path)
        except OSError as error:
            raise InvalidRequestError(
                f"cannot read {error.filename}: {error.strerror}",
                hint=f"if the build does not need it, exclude it in {rules_path}",
            ) from error

    for path, status in kept.items():
        if stat.S_ISREG(status.st_mode) and path not in always and rules.empties(path):
            kept[path] = os.stat_result((*status[: stat.ST_SIZE], 0, *status[stat.ST_SIZE + 1 :]))
    return sorted(kept.items(), key=lambda item: item[0].split("/"))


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


def _header(source: Path, name: str, status: os.stat_result) -> bytes | None:
    """Return the tar header of an entry, or None for sockets, pipes and devices."""
    info = tarfile.TarInfo(name)
    info.mode = stat.S_IMODE(status.st_mode)
    info.mtime = int(status.st_mtime)
    if stat.S_ISDIR(status.st_mode):
        info.type = tarfile.DIRTYPE
    elif stat.S_ISLNK(status.st_mode):
        info.type = tarfile.SYMTYPE
        info.linkname = str(source.readlink())
    elif stat.S_ISREG(status.st_mode):
        info.size = status.st_size
    else:
        return None
    return info.tobuf(tarfile.PAX_FORMAT)


async def context_chunks(root: Path, dockerfile: str) -> AsyncIterator[bytes]:
    """Yield the tar stream of `root`. Raises like `list_context`, and if a file disappears or shrinks."""
    async with aclosing(_chunks(lambda: _entries(root, list_context(root, dockerfile)))) as chunks:
        async for chunk in chunks:
            yield chunk


def build_chunks(build: BuildSpec, request: ImageBuild) -> AsyncGenerator[bytes]:
    """Return the tar stream of all local contexts of `build`. It raises like `context_chunks`."""
    return _chunks(partial(_build_entries, build, request))


def context_paths(build: BuildSpec) -> list[Path]:
    """Return the files and directories that are sent for `build`. Blocks. Raises InvalidRequestError."""
    return [path for path, _, _ in _build_entries(build, request_of(build))]


def _build_entries(build: BuildSpec, request: ImageBuild) -> list[_Entry]:
    root = Path(build.context)
    if build.options.url:
        found = []
    elif build.options.dockerfile_text:
        found = _entries(root, _list(root, root / ".dockerignore"))
    elif request.options.dockerfile_text:
        found = _entries(root, _list(root, ignore_file(root, build.dockerfile)))
    else:
        found = _entries(root, list_context(root, request.dockerfile))
    found = [entry for entry in found if entry[1] not in build.left_out]
    for index, other in enumerate(map(Path, build.directories)):
        found += _entries(other, _list(other, other / ".dockerignore"), f"{CONTEXTS_DIRECTORY}/{index}/")
    return found


def _entries(root: Path, listed: Iterable[tuple[str, os.stat_result]], prefix: str = "") -> list[_Entry]:
    return [(root / path, prefix + path, status) for path, status in listed]


async def _chunks(entries: Callable[[], list[_Entry]]) -> AsyncGenerator[bytes]:
    # A trip to a thread costs more than a small file does, so each one fills a whole chunk.
    with closing(_archive(entries)) as chunks:
        while chunk := await trio.to_thread.run_sync(next, chunks, b""):
            yield chunk


def _archive(entries: Callable[[], list[_Entry]]) -> Generator[bytes]:
    """Yield the tar archive in chunks. Blocks."""
    pending = bytearray()
    for source, name, status in entries():
        header = _header(source, name, status)
        if header is None:
            continue
        pending += header
        size = status.st_size if stat.S_ISREG(status.st_mode) else 0
        for piece in chain(_content(source, size), [bytes(-size % _BLOCK_BYTES)]):
            pending += piece
            if len(pending) >= _CHUNK_BYTES:
                yield bytes(pending)
                pending.clear()
    yield bytes(pending) + bytes(2 * _BLOCK_BYTES)


def _content(path: Path, size: int) -> Iterator[bytes]:
    if not size:
        return
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        try:
            while size:
                piece = os.read(descriptor, min(size, _CHUNK_BYTES))
                if not piece:
                    raise InvalidRequestError(f"{path} shrank during the upload; try again")
                size -= len(piece)
                yield piece
        finally:
            os.close(descriptor)
    except OSError as error:
        raise InvalidRequestError(f"cannot read {path}: {error.strerror}") from error


async def source_digest(build: BuildSpec) -> str:
    """Hash the source of `build` as the node would. Raises like `context_chunks`."""
    request = await trio.to_thread.run_sync(request_of, build)
    with TemporaryFile(prefix="orca-plan-") as spool:
        async for chunk in build_chunks(build, request):
            await trio.to_thread.run_sync(spool.write, chunk)
        spool.seek(0)
        return (await trio.to_thread.run_sync(read_source, spool, request)).digest


def local_paths(build: BuildSpec) -> list[Path]:
    """List the paths that sending `build` follows. Everything below a context is sent without following links."""
    roots = [Path(one) for one in (*(() if build.options.url else (build.context,)), *build.directories)]
    paths = [path for root in roots for path in (root, root / ".dockerignore")]
    if not (build.options.url or build.options.dockerfile_text):
        dockerfile = Path(build.context, build.dockerfile)
        paths += [dockerfile, *(Path(f"{one}.dockerignore") for one in (dockerfile, os.path.realpath(dockerfile)))]
    return paths
