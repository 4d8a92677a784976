"""Receive the provider's redirect during `orca login`: on a local port, or as an address that the user pastes."""

from functools import partial
from typing import Final
from urllib.parse import parse_qsl

import trio

from orca.errors import UnauthorizedError
from orca.http import Request, Response, serve_http
from orca.model.access.sso import CLI_PORT

PATIENCE_S: Final = 600
_SCOPE_HINT: Final = "an admin can allow each `--scope` for this client there, or run `orca sso set --reset scope`"
_HEADERS: Final = (("content-type", "text/plain; charset=utf-8"), ("cache-control", "no-store"))


class RedirectReceiver:
    """Waits for the redirect that carries `state`. Others are ignored, because any web page can cause one."""

    def __init__(self, state: str) -> None:
        self._state = state
        self._parameters: dict[str, str] = {}
        self._has_arrived = trio.Event()

    def offer(self, address: str) -> bool:
        """Take the address to which the browser was sent, and return whether it belongs to this sign-in."""
        query = address.strip().partition("#")[0].partition("?")[2]
        parameters = dict(parse_qsl(query))
        if parameters.get("state") != self._state or not parameters.keys() & {"code", "error"}:
            return False

        self._parameters = parameters
        self._has_arrived.set()
        return True

    async def listen(self, nursery: trio.Nursery) -> bool:
        """Serve the local port in `nursery`. Return False if it cannot be opened."""
        try:
            listeners = await trio.open_tcp_listeners(CLI_PORT, host="127.0.0.1")
        except OSError:
            return False
        await nursery.start(trio.serve_listeners, partial(serve_http, handler=self._respond), listeners)
        return True

    async def _respond(self, request: Request) -> Response:
        if self.offer(request.target):
            return Response(headers=_HEADERS, body=b"You can close this tab. `orca login` shows the result.\n")
        return Response(status=400, headers=_HEADERS, body=b"Open the link that `orca login` has printed last.\n")

    async def code(self) -> str:
        """Wait for the redirect and return its code. Raises UnauthorizedError."""
        with trio.move_on_after(PATIENCE_S):
            await self._has_arrived.wait()
        if not self._has_arrived.is_set():
            raise UnauthorizedError(
                f"nobody signed in within {PATIENCE_S // 60} minutes", hint="run `orca login` again"
            )

        if "error" in self._parameters:
            reason = self._parameters.get("error_description") or self._parameters["error"]
            hint = _SCOPE_HINT if self._parameters["error"] == "invalid_scope" else ""
            raise UnauthorizedError(f"the provider did not sign you in: {reason[:300]}", hint=hint)
        return self._parameters["code"]
