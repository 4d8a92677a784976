"""Move and copy writable layers with all their metadata, which includes the overlay's records of deleted files.

Functions raise OSError.
"""

import errno
import os
import subprocess
import tempfile
from collections.abc import AsyncGenerator, AsyncIterable, Collection
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import IO, Final, cast

import trio

from orca.host.child_processes import helper_process, last_line, run_program

_MARKER: Final = "orca-inherited"
"""Beside a layer, so the container does not see it, and the engine deletes it with the container."""
_ATTRIBUTES: Final = (
    "user.*",
    "security.capability",
    "system.posix_acl_*",
    # The overlay's other attributes refer to the inodes of this host.
    *("trusted.overlay.opaque", "trusted.overlay.redirect", "trusted.overlay.metacopy"),
)
_TAR: Final = ("tar", "--numeric-owner", "--xattrs", *(f"--xattrs-include={name}" for name in _ATTRIBUTES))


async def is_inherited(layer: Path) -> bool:
    """Return whether a container's layer was replaced by that of a predecessor."""
    return await trio.Path(layer.with_name(_MARKER)).exists()


async def take_layer(layer: Path, target: Path) -> None:
    """Make `target` the layer of a stopped container, which is about to be removed."""
    await _move(layer, target)
    await trio.Path(layer).mkdir(exist_ok=True)


async def replace_layer(layer: Path, source: Path) -> None:
    """Make `source` the layer of a stopped container. The caller deletes what is left of `source`."""
    await remove_trees(*await trio.Path(layer).iterdir())
    await _move(source, layer)
    await trio.Path(layer.with_name(_MARKER)).touch()


async def _move(source: Path, target: Path) -> None:
    """Give `target` all of `source` or nothing. If it exists, it must be empty."""
    try:
        await trio.Path(source).rename(target)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        partial = target.with_name(f"{target.name}.partial")
        await remove_trees(partial)
        await _run("cp", "--archive", "--reflink=auto", str(source), str(partial))
        await flush(partial)  # the source is deleted next
        await trio.Path(partial).rename(target)


async def remove_trees(*paths: os.PathLike[str]) -> None:
    """Delete directories and files, if they exist."""
    if paths:
        await _run("rm", "-rf", "--one-file-system", "--", *map(os.fspath, paths))


async def flush(directory: Path) -> None:
    """Wait until the files in `directory` are on the disk."""
    await _run("sync", "--file-system", str(directory))


async def _run(*command: str) -> None:
    done = await run_program(command)
    if done.returncode:
        raise OSError(last_line(done.stderr))


@asynccontextmanager
async def archive_of(layer: Path, disposable: Collection[str]) -> AsyncGenerator[AsyncIterable[bytes]]:
    """Stream a layer, without the paths that the user calls `disposable`. A cut-off stream raises at the end."""
    exclusions = (f"--exclude=.{path.rstrip('/')}" for path in disposable)
    command = (*_TAR, "--create", "--sparse", "--format=posix", f"--directory={layer}")
    command += ("--anchored", "--no-wildcards", *exclusions, ".")
    with tempfile.TemporaryFile() as errors:
        async with helper_process(command, stdin=subprocess.DEVNULL, stderr=errors) as process:
            assert process.stdout is not None
            yield cast("AsyncIterable[bytes]", process.stdout)
            await _check(process, errors)


async def unpack(chunks: AsyncIterable[bytes], directory: Path) -> None:
    """Extract the stream of `archive_of` into an empty directory."""
    command = (*_TAR, "--extract", "--same-owner", "--same-permissions", f"--directory={directory}")
    with tempfile.TemporaryFile() as errors:
        async with helper_process(command, stdout=subprocess.DEVNULL, stderr=errors) as process:
            assert process.stdin is not None
            async for chunk in chunks:
                with suppress(trio.BrokenResourceError):  # its exit code tells whether it has failed
                    await process.stdin.send_all(chunk)
            await process.stdin.aclose()
            await _check(process, errors)


async def _check(process: trio.Process, errors: IO[bytes]) -> None:
    if await process.wait():
        errors.seek(0)
        raise OSError(errors.readline().decode(errors="replace").strip())
