"""The base of the classes that have one method per endpoint."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

import msgspec

from orca.client.node_release import rejecting_old_node
from orca.client.reads import target_of
from orca.client.responses import decode_error, decoded
from orca.client.retrying_caller import Caller
from orca.http import Headers, HttpStream
from orca.model.ids import RequestId

ERROR_BYTES_MAX: Final = 2**20
JSON_HEADERS: Final[Headers] = (("content-type", "application/json"),)


class CallGroup:
    """Related API calls. Each is one `_call`, or one `_write` if the endpoint takes a request ID."""

    def __init__(self, caller: Caller, new_request_id: Callable[[], RequestId | None] = lambda: None) -> None:
        self._caller = caller
        self._new_request_id = new_request_id

    async def _call[T](
        self,
        method: str,
        target: str,
        reply: type[T],
        request: msgspec.Struct | None = None,
        *,
        is_write: bool = False,
        timeout_s: float | None = None,
    ) -> T:
        """Send `request` as JSON and decode the response. If `is_write`, a lost response is a `ProposalLostError`."""
        headers = () if request is None else JSON_HEADERS
        body = b"" if request is None else msgspec.json.encode(request)
        async with rejecting_old_node(self._caller):
            response = await self._caller.call(
                method, target, headers=headers, body=body, is_write=is_write, timeout_s=timeout_s
            )
            return decoded(response.body, reply, f"{method} {target}")

    async def _write[T](
        self,
        method: str,
        target: str,
        reply: type[T],
        request: msgspec.Struct | None = None,
        *,
        timeout_s: float | None = None,
    ) -> T:
        """Make a change under a request ID, so that the cluster applies a retry only once.

        The ID goes into `request` unless that has one. Without a request, it goes into the query.
        """
        if request is None:
            target = target_of(target, (("request_id", self._new_request_id()),))
        else:
            request = self._with_request_id(request)
        return await self._call(method, target, reply, request, is_write=True, timeout_s=timeout_s)

    def _with_request_id[R: msgspec.Struct](self, request: R) -> R:
        if getattr(request, "request_id", None):
            return request
        return msgspec.structs.replace(request, request_id=self._new_request_id())


@asynccontextmanager
async def open_stream(
    caller: Caller,
    method: str,
    target: str,
    headers: Headers = (),
    body: bytes | AsyncIterator[bytes] = b"",
    *,
    timeout_s: float | None = None,
) -> AsyncGenerator[HttpStream]:
    """Stream a response. Raises the node's error for a status of 400 or more. Not retried."""
    async with caller.open(method, target, headers=headers, body=body, timeout_s=timeout_s) as stream:
        if stream.status >= 400:
            async with rejecting_old_node(caller):
                raise decode_error(stream.status, await stream.read(ERROR_BYTES_MAX), f"{method} {target}")
        yield stream
