"""Build images on this node, and remember what each was built from."""

import re
from collections.abc import AsyncGenerator, AsyncIterator, Collection, Iterable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from tempfile import TemporaryFile
from typing import TYPE_CHECKING, Final

import msgspec
import trio

from node.images.logins import RegistryLogins
from orca.build_source import BuildSource, read_source
from orca.errors import RuntimeFailedError
from orca.model.image_reference import parse_reference
from orca.model.spec import ImageOrigin
from orca.model.view import ImageBuild

if TYPE_CHECKING:
    from node.runtime.docker import DockerRuntime

BUILDS_KEPT: Final = 1000
_STEP_RESULT: Final = re.compile(r" ---> ([0-9a-f]{12})")
_NEW_STAGE: Final = re.compile(r"Step \d+/\d+ : FROM ", re.IGNORECASE)


@dataclass
class BuildRecord:
    """The latest build of a name. A label would not do: it changes the image, and images built on it inherit it."""

    origin: ImageOrigin
    is_deployed: bool = False


class ImageBuilder:
    """Builds images from a stream of their context."""

    def __init__(self, docker: "DockerRuntime", logins: RegistryLogins) -> None:
        self._docker = docker
        self._logins = logins
        self._records: dict[str, BuildRecord] = {}

    def latest(self, image: str) -> BuildRecord | None:
        """Return the last build of `image` since this node started."""
        return self._records.get(parse_reference(image).name)

    @asynccontextmanager
    async def build(self, tar: AsyncIterator[bytes], request: ImageBuild) -> AsyncIterator[AsyncIterator[str]]:
        """Build `request` from `tar` and yield the engine's output by line; see `DockerRuntime.build`."""
        with TemporaryFile(prefix="orca-build-") as spool:
            async for chunk in tar:
                await trio.to_thread.run_sync(spool.write, chunk)
            spool.seek(0)
            source = await trio.to_thread.run_sync(read_source, spool, request)
            spool.seek(0)
            registries = {parse_reference(base).registry for base in source.bases}
            stored = {name: one for name in registries for one in await self._logins.credentials(name, None)}
            request = msgspec.structs.replace(request, logins=stored | request.logins)
            before = await self._docker.inventory.ids()
            async with (
                self._docker.inventory.building(),
                self._docker.build(spool, request) as lines,
                aclosing(self._follow(lines, request.tag, source, before)) as followed,
            ):
                yield followed

    async def _follow(
        self, lines: AsyncIterator[str], tag: str, source: BuildSource, before: Collection[str]
    ) -> AsyncGenerator[str, None]:
        stages: list[str] = []
        async for line in lines:
            if _NEW_STAGE.match(line):
                stages.append("")
            elif stages and (result := _STEP_RESULT.fullmatch(line)):
                stages[-1] = result[1]
            yield line
        await self._record(tag, source, filter(None, stages[:-1]), before)

    async def _record(self, tag: str, source: BuildSource, stages: Iterable[str], before: Collection[str]) -> None:
        inventory = self._docker.inventory
        built = await inventory.inspect(tag)
        if built is None:
            raise RuntimeFailedError(f"Docker built image {tag}, but it was removed at once; build it again")
        await inventory.adopt(built, tag, before)
        bases = {}
        for name in (*source.bases, *stages):
            if found := await inventory.inspect(name):
                if found.id not in before or inventory.is_own_name(found, name):
                    await inventory.adopt(found, name, before, needed_by=built.fingerprint)
                if name in source.bases:
                    bases[name] = found.fingerprint
        if len(self._records) >= BUILDS_KEPT:
            del self._records[next(iter(self._records))]
        origin = ImageOrigin(fingerprint=built.fingerprint, source=source.digest, bases=bases)
        self._records[parse_reference(tag).name] = BuildRecord(origin)
