"""Save and load images as tar archives, for transfer between nodes."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Final

from node.runtime.docker.container.create_request import normalised_image
from node.runtime.docker.engine.connection import Engine, deadline
from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.engine.stream_frames import JsonLines
from node.runtime.docker.errors import DockerApiError, as_error
from node.runtime.docker.image.durability import ImageDurability
from orca.errors import RuntimeFailedError

SILENCE_MAX_S: Final = 120.0
"""The engine is silent for a long time while it packs or unpacks a huge layer."""
LOAD_TIMEOUT_S: Final = 3600.0


class ImageTransfer:
    """Exports and imports the engine's images."""

    def __init__(self, engine: Engine, calls: SdkPool, durability: ImageDurability) -> None:
        self._engine = engine
        self._calls = calls
        self._durability = durability
        self._platform = ""

    async def platform(self) -> str:
        """Return the engine's platform, such as `linux/amd64`."""
        if not self._platform:
            version = await self._calls.query("version", lambda client: client.version())
            self._platform = f"{version['Os']}/{version['Arch']}"
        return self._platform

    @asynccontextmanager
    async def save(self, image: str) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream `image` as a tar. Raises RuntimeFailedError or RuntimeUnavailableError."""
        self._calls.require_open()
        target = self._engine.target("/images/get", {"names": normalised_image(image)})
        try:
            async with self._engine.exchange("GET", target, head_timeout_s=SILENCE_MAX_S) as exchange:
                yield _received(exchange.receive, image)
        except DockerApiError as refusal:
            raise as_error(refusal, f"save image {image}") from refusal

    async def load(self, image: str, pieces: AsyncIterator[bytes]) -> None:
        """Load a tar that may carry no tag. `image` is for error messages; the caller checks what arrived."""
        self._calls.require_open()
        target, reader = self._engine.target("/images/load", {"quiet": "1"}), JsonLines()
        headers = (("content-type", "application/x-tar"),)
        try:
            async with self._engine.upload(target, pieces, headers, timeout_s=LOAD_TIMEOUT_S) as exchange:
                async for chunk in _received(exchange.receive, image):
                    for line in reader.feed(chunk):
                        if "error" in line:
                            raise RuntimeFailedError(f"Docker could not load image {image}: {line['error']}")
        except DockerApiError as refusal:
            raise as_error(refusal, f"load image {image}") from refusal
        await self._durability.sync()


async def _received(receive: Any, image: str) -> AsyncGenerator[bytes]:
    while True:
        with deadline(SILENCE_MAX_S, f"Docker sent no data for image {image}"):
            chunk = await receive()
        if chunk is None:
            return
        yield chunk
