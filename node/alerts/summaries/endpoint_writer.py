"""Let a model behind an OpenAI-compatible endpoint write a summary."""

from collections.abc import Callable
from typing import Final
from urllib.parse import urlsplit

import msgspec
import trio

from node.alerts.summaries.chat_request import (
    Message,
    Parameter,
    Request,
    rejected_parameter,
    text_of,
    without_parameters,
)
from node.alerts.summaries.endpoint_error import error_message
from orca.client.stream_parser import SseParser
from orca.client.tls import tls_connector
from orca.config import SummarySection
from orca.errors import InvalidRequestError, NotAvailableError, PeerProtocolError
from orca.host.host_trust import client_context
from orca.http import Connect, HttpClient, HttpStream, tcp_connector
from orca.text import read_text_file
from orca.version import VERSION

BODY_BYTES_MAX: Final = 256 * 1024
STREAM_BYTES_MAX: Final = 4 * 2**20
"""Each token, also of hidden reasoning, comes in its own JSON object."""
HTTP_OK: Final = 200
_NOT_ABOUT_PARAMETERS: Final = frozenset({401, 403, 429})


class EndpointWriter:
    """Implements `summarizer.Writer` for `[ai.summary]`."""

    is_external = True

    def __init__(self, config: SummarySection) -> None:
        self._config = config
        self._rejected: frozenset[Parameter] = frozenset()

    @property
    def name(self) -> str:
        """The model's name at the endpoint."""
        return self._config.model

    async def write(self, prompt: str) -> str:
        """Return the model's response. Raises OrcaError."""
        request = Request(model=self.name, messages=(Message(role="user", content=prompt),))
        chunks: list[str] = []
        try:
            with trio.fail_after(self._config.timeout_s):
                await self._ask(request, chunks.append)
        except trio.TooSlowError as error:
            raise NotAvailableError(f"no complete response within {self._config.timeout_s:g}s") from error
        except (OSError, trio.BrokenResourceError) as error:
            raise NotAvailableError(f"cannot reach the endpoint: {error}") from error
        return "".join(chunks)

    async def _ask(self, request: Request, on_text: Callable[[str], None]) -> None:
        """Send the request, and again without each parameter that the model rejects."""
        key, rejected = await self._read_key(), self._rejected
        while (failure := await self._post(without_parameters(request, rejected), key, on_text)) is not None:
            status, error = failure
            parameter = rejected_parameter(error, rejected)
            if parameter is None or status in _NOT_ABOUT_PARAMETERS:
                what = "an error" if status == HTTP_OK else f"HTTP status {status}"
                raise PeerProtocolError(f"the endpoint responded with {what}" + (f": {error}" if error else ""))
            rejected |= {parameter}
        self._rejected = rejected

    async def _post(self, request: Request, key: str, on_text: Callable[[str], None]) -> tuple[int, str] | None:
        """Return the status and the error if the endpoint rejects the request."""
        place = urlsplit(self._config.url)
        headers = (("content-type", "application/json"), ("user-agent", f"orca/{VERSION}"))
        client = HttpClient(await self._connector(), host=place.netloc.rpartition("@")[2])
        try:
            async with client.stream(
                "POST",
                f"{place.path.rstrip('/')}/chat/completions",
                headers=(*headers, ("authorization", f"Bearer {key}")) if key else headers,
                body=msgspec.json.encode(request),
                timeout_s=self._config.timeout_s,
            ) as response:
                is_success = response.status == HTTP_OK
                if is_success and "event-stream" in (response.header("content-type") or ""):
                    await _read_events(response, key, on_text)
                    return None
                body = await response.read(BODY_BYTES_MAX)
        finally:
            await client.aclose()
        if (error := error_message(body, key, is_success=is_success)) or not is_success:
            return response.status, error
        _pass_on(*text_of(body, is_chunk=False), on_text)
        return None

    async def _read_key(self) -> str:
        if not self._config.key_file:
            return ""
        try:
            key = (await trio.to_thread.run_sync(read_text_file, self._config.key_file)).strip()
        except InvalidRequestError as error:
            raise NotAvailableError(f"invalid key file: {error.message}") from error
        if not (key.isascii() and key.isprintable()):
            raise NotAvailableError(f"invalid key file {self._config.key_file}: expected one line of printable ASCII")
        return key

    async def _connector(self) -> Connect:
        place = urlsplit(self._config.url)
        host = place.hostname or ""
        is_secure = place.scheme == "https"
        connect = tcp_connector(host, place.port or (443 if is_secure else 80))
        if not is_secure:
            return connect
        return tls_connector(connect, await trio.to_thread.run_sync(client_context), host)


async def _read_events(response: HttpStream, key: str, on_text: Callable[[str], None]) -> None:
    parser, size = SseParser(), 0
    async for chunk in response.chunks():
        size += len(chunk)
        if size > STREAM_BYTES_MAX:
            raise PeerProtocolError(f"the response is larger than {STREAM_BYTES_MAX} bytes")
        for event in parser.feed(chunk):
            if error := error_message(event.data, key, is_success=True):
                raise PeerProtocolError(f"the endpoint responded with an error: {error}")
            text, finish_reason = ("", "stop") if event.data == b"[DONE]" else text_of(event.data, is_chunk=True)
            _pass_on(text, finish_reason, on_text)
            if finish_reason is not None:
                return
    raise PeerProtocolError("the endpoint's response ended early")


def _pass_on(text: str, finish_reason: str | None, on_text: Callable[[str], None]) -> None:
    """A response that was cut off could say the opposite of the whole one, so none of it is used."""
    if finish_reason == "length":
        raise PeerProtocolError("the model reached the token limit; use one that writes or reasons less")
    if finish_reason == "content_filter":
        raise PeerProtocolError("the endpoint's content filter stopped the response")
    on_text(text)
