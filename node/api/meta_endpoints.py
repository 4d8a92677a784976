"""Routes that describe the API itself: `/`, `/v1/openapi.json` and `/healthz`."""

import functools
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from node.api.openapi import make_document
from node.api.permissions import PUBLIC
from node.api.routing import JSON, Call, NoBody, NoQuery, Route, route, routes_of
from orca.http import Headers, Response

PAGE_HEADERS: Final[Headers] = (
    ("content-type", "text/html; charset=utf-8"),
    (
        "content-security-policy",
        (
            "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'; "
            "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
        ),
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
)
_route: Final = partial(route, tag="documents")


class MetaEndpoints:
    """The API's own documentation and health check. `routes` holds the given routes followed by these."""

    def __init__(self, routes: Sequence[Route]) -> None:
        self.routes = (*routes, *routes_of(self))

    @_route("GET", "/", PUBLIC, summary="Browse this API", reply_media="text/html")
    async def show_page(self, call: Call[NoQuery, NoBody]) -> Response:
        """The page renders the OpenAPI document and loads nothing from other origins."""
        return Response(headers=PAGE_HEADERS, body=self._page)

    @_route("GET", "/v1/openapi.json", PUBLIC, summary="Get this API as an OpenAPI 3.1 document")
    async def show_openapi(self, call: Call[NoQuery, NoBody]) -> Response:
        return Response(headers=(("content-type", JSON),), body=self._document)

    @_route("GET", "/healthz", PUBLIC, summary="Check that the node responds", reply_media="text/plain")
    async def show_health(self, call: Call[NoQuery, NoBody]) -> Response:
        return Response(headers=(("content-type", "text/plain; charset=utf-8"),), body=b"ok\n")

    @functools.cached_property
    def _page(self) -> bytes:
        return (Path(__file__).parent / "page.html").read_bytes()

    @functools.cached_property
    def _document(self) -> bytes:
        return msgspec.json.encode(make_document(self.routes)) + b"\n"
