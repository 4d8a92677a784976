"""Keep a power cut from leaving a damaged image on this node.

Docker records a layer as complete without syncing its files. After a power cut they can be empty, and no container of
that image ever starts here. So an image is synced once it has arrived, and a marker file exists until then. A marker
that an earlier daemon left means that the image, or some of its layers, must be removed and fetched again.
"""

import hashlib
import os
from collections.abc import AsyncGenerator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import structlog
import trio

from node.runtime.volume_directory import sync_file_system, write_durably

_log = structlog.get_logger("orca.docker")


class ImageDurability:
    """`directories` returns those of the engine. Without `markers`, interrupted fetches go unnoticed."""

    def __init__(self, directories: Callable[[], tuple[str, ...]], markers: Path | None) -> None:
        self._directories = directories
        self._markers = markers
        self._interrupted: set[str] = set()
        if markers is not None:
            with suppress(OSError):
                self._interrupted = {path.name for path in markers.iterdir()}

    async def sync(self) -> None:
        """Write the engine's images to disk."""
        roots = [Path(root) for root in self._directories()]
        try:
            await trio.to_thread.run_sync(_sync, roots, abandon_on_cancel=True)
        except OSError as error:
            _log.warning("cannot write the images to disk", reason=error.strerror)

    def was_interrupted(self, image: str) -> bool:
        """Return whether an earlier daemon ended while it fetched `image`."""
        return _marker_name(image) in self._interrupted

    @asynccontextmanager
    async def fetching(self, image: str) -> AsyncGenerator[None]:
        """Mark `image` during the block. If it `was_interrupted`, only a block that succeeds clears that."""
        name = _marker_name(image)
        if self._markers is None:
            yield
            return
        try:
            with suppress(OSError):  # a full disk fails the fetch too, with a better message
                await trio.to_thread.run_sync(_mark, self._markers / name, image, abandon_on_cancel=True)
            yield
            self._interrupted.discard(name)
        finally:
            if name not in self._interrupted:
                with suppress(OSError):
                    (self._markers / name).unlink()


def _marker_name(image: str) -> str:
    return hashlib.sha256(image.encode()).hexdigest()


def _mark(marker: Path, image: str) -> None:
    marker.parent.mkdir(0o700, exist_ok=True)
    write_durably(marker, image.encode())


def _sync(roots: list[Path]) -> None:
    """Only root may open the engine's directory, but its parent is usually on the same file system."""
    readable = (root if os.access(root, os.R_OK) else root.parent for root in roots if root.is_dir())
    for directory in {one.stat().st_dev: one for one in readable}.values():
        sync_file_system(directory)
