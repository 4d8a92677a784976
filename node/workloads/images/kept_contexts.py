"""Keep large build contexts between builds, so that a client sends only the files that have changed.

The client lists a *stamp* for each entry, which changes whenever the entry does. It thereby *claims* the context of its
last build, and learns which entries are missing. Its next build sends exactly those, in the order of the list.
A claimed context belongs to that build alone. A deploy that runs beside it starts with an empty one.
"""

import posixpath
import secrets
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import BinaryIO, Final

import trio

from node.runtime.docker.image.build_directory import BuildDirectory
from node.runtime.docker.image.context_tree import ContextTree
from orca.errors import ConflictError, InvalidRequestError, OrcaError, RuntimeFailedError
from orca.image_build_fingerprint import BuildSource, Entries, read_context
from orca.model.ids import ProjectName
from orca.model.images.build import STAMP_BYTES, ContextClaim, ContextListing
from orca.model.images.build_request import ImageBuild

KEPT_S: Final = 24 * 3600.0
CLAIMED_S: Final = 600.0
BYTES_MAX: Final = 2**30
"""For all contexts that no build is using. The temporary directory may be in memory."""
COUNT_MAX: Final = 64
_ENTRY_BYTES: Final = 4096
_SWEEP_S: Final = 60.0

type _Key = tuple[ProjectName | None, str, int]
"""The project, the name of the image, and the number of additional contexts."""


class KeptContext:
    """The unpacked context of one image. Its methods block."""

    def __init__(self, key: _Key) -> None:
        self.key = key
        self._directory = BuildDirectory()
        self.tree = ContextTree(self._directory.path, key[2])
        self.is_whole = False
        self.size_bytes = 0
        self._names: dict[bytes, str] = {}
        self._entries: Entries = {}
        self._missing: list[bytes] = []

    def keep_only(self, stamps: Sequence[bytes]) -> list[int]:
        """Remove the entries that have other stamps, and return the indexes of those that are missing."""
        self.is_whole = False
        outdated = [self._names.pop(stamp) for stamp in self._names.keys() - set(stamps)]
        self.tree.remove(outdated)
        for name in outdated:
            self._entries.pop(name, None)

        indexes = [index for index, stamp in enumerate(stamps) if stamp not in self._names]
        self._missing = [stamps[index] for index in indexes]
        return indexes

    def complete(self, tar: BinaryIO, request: ImageBuild) -> tuple[BuildSource, str]:
        """Add the missing entries, and return what `read_context` would for the whole context. Raises OrcaError."""
        # What a build may do is checked in the Dockerfile that the archive has.
        if posixpath.normpath(request.dockerfile) in self._entries:
            raise InvalidRequestError("invalid build context: every build must send its Dockerfile, under a new stamp")

        if not self.tree.is_untouched():
            message = f"another program on the node has changed the files for image {request.tag}"
            raise ConflictError(message, hint="deploy again")

        names = self.tree.unpack(tar)
        if len(names) != len(self._missing):
            raise InvalidRequestError(f"invalid build context: it has {len(names)} of {len(self._missing)} entries")
        self._names.update(zip(self._missing, names, strict=True))
        tar.seek(0)
        source = read_context(tar, request, self._entries)
        self.size_bytes = sum(entry.size + _ENTRY_BYTES for entry in self._entries.values())
        self.is_whole = True
        return source

    def delete(self) -> None:
        """Delete the files. The next build removes whatever is left."""
        with suppress(OSError):
            self._directory.remove()


class KeptContexts:
    """The contexts that wait for a build. Each stands under its key or its claim, with the time at which it expires."""

    def __init__(self) -> None:
        self._waiting: dict[_Key | str, tuple[KeptContext, float]] = {}

    async def run(self) -> None:
        """Delete expired contexts until cancelled, and then all."""
        try:
            while True:
                await trio.sleep(_SWEEP_S)
                await self._prune()
        finally:
            while self._waiting:
                _, (context, _) = self._waiting.popitem()
                await _delete(context)

    async def claim(self, listing: ContextListing) -> ContextClaim:
        """Reserve the context of the last build for the next. Raises OrcaError."""
        key = (listing.project, listing.tag, listing.other_count)
        stamps = [listing.stamps[start : start + STAMP_BYTES] for start in range(0, len(listing.stamps), STAMP_BYTES)]
        try:
            context = await self._take_untouched(key) or await trio.to_thread.run_sync(KeptContext, key)
        except OSError as error:
            raise RuntimeFailedError(f"cannot create a directory for the build: {error}") from error
        try:
            with trio.CancelScope(shield=True):  # or nothing would delete the context
                missing = await trio.to_thread.run_sync(context.keep_only, stamps)
        except OrcaError:
            await _delete(context)
            raise

        claim = secrets.token_hex()
        await self._put(claim, context, CLAIMED_S)
        return ContextClaim(claim=claim, missing=missing)

    @asynccontextmanager
    async def claimed(self, request: ImageBuild) -> AsyncGenerator[KeptContext]:
        """Lend a build the context that it has claimed. Raises ConflictError if that is gone."""
        context = self._take(request.claim)
        if context is None:
            raise ConflictError(f"the node no longer has the files for image {request.tag}", hint="deploy again")
        try:
            if context.key != (request.project, request.tag, len(request.options.local_contexts)):
                raise InvalidRequestError(f"the claimed build context is not that of image {request.tag}")
            yield context
        finally:
            if context.is_whole:
                await self._put(context.key, context, KEPT_S)
            else:
                await _delete(context)

    async def _take_untouched(self, key: _Key) -> KeptContext | None:
        """Many hosts delete old files in the temporary directory. An image would silently lack those."""
        context = self._take(key)
        if context is None:
            return None
        with trio.CancelScope(shield=True):  # or nothing would delete the context
            if await trio.to_thread.run_sync(context.tree.is_untouched):
                return context
        await _delete(context)
        return None

    def _take(self, place: _Key | str) -> KeptContext | None:
        context, _ = self._waiting.pop(place, (None, 0.0))
        return context

    async def _put(self, place: _Key | str, context: KeptContext, lifetime_s: float) -> None:
        replaced = self._take(place)
        self._waiting[place] = (context, trio.current_time() + lifetime_s)
        if replaced is not None:
            await _delete(replaced)
        await self._prune()

    async def _prune(self) -> None:
        """Delete the contexts that have expired, and the oldest of those that pass a limit."""
        unwanted = []
        size_bytes, count = 0, 0
        for place, (context, expires_at) in reversed(list(self._waiting.items())):
            fits = size_bytes + context.size_bytes <= BYTES_MAX and count < COUNT_MAX
            if fits and trio.current_time() < expires_at:
                size_bytes += context.size_bytes
                count += 1
            else:
                del self._waiting[place]
                unwanted.append(context)
        for context in unwanted:
            await _delete(context)


async def _delete(context: KeptContext) -> None:
    with trio.CancelScope(shield=True):
        await trio.to_thread.run_sync(context.delete)
