"""Let a handler read other routes with its caller's permissions."""

from collections.abc import AsyncIterator, Iterable
from typing import Any

import msgspec

from node.api.caller import Caller
from node.api.permissions import authorize
from node.api.routing import Call, NoBody, NoQuery, Route
from orca.http import Request


class RouteReader:
    """Calls the `GET` routes that have no path variables and respond with JSON."""

    def __init__(self) -> None:
        self._routes: dict[str, Route] = {}

    def add(self, routes: Iterable[Route]) -> None:
        """Make `routes` readable."""
        self._routes.update({one.path: one for one in routes if one.method == "GET"})

    async def get(self, call: Call[Any, Any], path: str, **parameters: object) -> Any:
        """Return the reply. Raises ForbiddenError, or the route's own errors."""
        route = self._routes[path]
        query = msgspec.convert(parameters, route.query)
        authorize(call.caller, route.permission, {}, query)
        return await route.handler(Call(call.request, call.caller, {}, query, NoBody(), far=call.far))

    async def get_as(self, caller: Caller, path: str, **parameters: object) -> Any:
        """Like `get`, for a task of the node itself."""
        request = Request("GET", path, (), "local", _no_body())
        return await self.get(Call(request, caller, {}, NoQuery(), NoBody()), path, **parameters)


async def _no_body() -> AsyncIterator[bytes]:
    yield b""
