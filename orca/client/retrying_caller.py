"""Perform one API call, with retries and error mapping."""

import contextlib
from collections.abc import AsyncGenerator, AsyncIterator
from typing import Final

import trio

from orca.client.liveness import SILENT, NodeSilentError
from orca.client.node_discovery import NodeAddress
from orca.client.responses import decode_error, lost, reason_of, unreachable
from orca.errors import NodeUnreachableError, NotLeaderError, ProposalLostError
from orca.http import Connect, Headers, HttpClient, HttpReply, HttpStream

TRIES: Final = 2
RETRY_PAUSE_S: Final = 0.1
ELECTION_RETRY_S: Final = 5.0
"""Retry period while there is no leader: twice the election time."""
CLOSED: Final = "the connection was closed before a response"


class Caller:
    """Sends API calls to one node. `connect_stream` opens the connections of streams, which are not reused."""

    def __init__(
        self,
        address: NodeAddress,
        timeout_s: float,
        *,
        connect: Connect,
        headers: Headers = (),
        connect_stream: Connect | None = None,
    ) -> None:
        self._address = address
        self._timeout_s = timeout_s
        self._headers = headers
        self._http = HttpClient(connect, host=address.authority)
        self._streams = HttpClient(connect_stream or connect, host=address.authority, idle_connections_max=0)

    async def aclose(self) -> None:
        """Close idle connections."""
        await self._http.aclose()

    async def call(
        self,
        method: str,
        target: str,
        *,
        headers: Headers = (),
        body: bytes = b"",
        is_write: bool = False,
        timeout_s: float | None = None,
    ) -> HttpReply:
        """Send an idempotent request and return the response. Raises the node's error for a status of 400 or more.

        A write must carry a `request_id`. If it was sent and the retry gets no response, raises `ProposalLostError`.
        """
        give_up_at = trio.current_time() + ELECTION_RETRY_S
        tries = 0
        unknown_outcome: ProposalLostError | None = None
        while True:
            tries += 1
            try:
                return await self._try(method, target, headers, body, is_write, timeout_s or self._timeout_s)
            except NodeUnreachableError:
                if tries >= TRIES:
                    if unknown_outcome is not None:
                        raise unknown_outcome from None
                    raise
            except (NotLeaderError, ProposalLostError) as error:
                if isinstance(error, ProposalLostError):
                    unknown_outcome = error
                # An election is in progress. The request ID makes the retry safe.
                has_broken = isinstance(error.__cause__, trio.BrokenResourceError | trio.TooSlowError)
                if trio.current_time() >= give_up_at or (has_broken and tries >= TRIES):
                    raise
            await trio.sleep(RETRY_PAUSE_S)

    async def _try(
        self, method: str, target: str, headers: Headers, body: bytes, is_write: bool, timeout_s: float
    ) -> HttpReply:
        try:
            reply = await self._http.request(
                method, target, headers=(*self._headers, *headers), body=body, timeout_s=timeout_s
            )
        except trio.BrokenResourceError as error:
            raise lost(self._address, CLOSED, is_write=is_write) from error
        except trio.TooSlowError as error:
            raise lost(self._address, f"no response within {timeout_s:g} s", is_write=is_write) from error
        except OSError as error:
            raise unreachable(self._address, reason_of(error)) from error
        if reply.status >= 400:
            raise decode_error(reply.status, reply.body, f"{method} {target}")
        return reply

    @contextlib.asynccontextmanager
    async def open(
        self,
        method: str,
        target: str,
        *,
        headers: Headers,
        body: bytes | AsyncIterator[bytes],
        timeout_s: float | None = None,
    ) -> AsyncGenerator[HttpStream]:
        """Stream the response, whatever its status. Not retried."""
        timeout_s = timeout_s or self._timeout_s
        async with contextlib.AsyncExitStack() as stack:
            try:
                stream = await stack.enter_async_context(
                    self._streams.stream(
                        method, target, headers=(*self._headers, *headers), body=body, timeout_s=timeout_s
                    )
                )
            except NodeSilentError as error:
                raise unreachable(self._address, SILENT) from error
            except trio.BrokenResourceError as error:
                raise unreachable(self._address, CLOSED) from error
            except trio.TooSlowError as error:
                raise unreachable(self._address, f"no response within {timeout_s:g} s") from error
            except OSError as error:
                raise unreachable(self._address, reason_of(error)) from error
            yield stream
