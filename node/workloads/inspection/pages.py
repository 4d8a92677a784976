"""Fetch a page from a local replica, and follow the redirects that stay with it."""

from contextlib import suppress
from typing import Final
from urllib.parse import urljoin, urlsplit, urlunsplit

import trio

from node.core.network.replica_connection import connect_to_replica
from node.workloads.inspection.messages import Page
from orca.errors import PeerProtocolError
from orca.http import HttpConnection, HttpStream
from orca.model.replicas.allocation import Endpoint
from orca.model.updates.findings import PageFinding

TIMEOUT_S: Final = 30.0
"""The first request after a start is often slow."""
_REDIRECTS_MAX: Final = 5
_LOCATION_MAX: Final = 300


async def fetch_page(endpoint: Endpoint, page: Page) -> PageFinding:
    """Return how the replica at `endpoint` responds. No other address is ever called."""
    with trio.move_on_after(TIMEOUT_S), suppress(OSError, ValueError, trio.BrokenResourceError, PeerProtocolError):
        return await _follow(endpoint, page)
    return PageFinding(status=0)


async def _follow(endpoint: Endpoint, page: Page) -> PageFinding:
    """A front page often only redirects, and would do so with a broken database too."""
    url = f"{page.scheme}://{page.host}{page.path}"
    location = ""
    for _ in range(_REDIRECTS_MAX):
        response = await _get(endpoint, url)
        target = response.header("location")
        if target is None or not 300 <= response.status < 400:
            break

        url = urljoin(url, target)
        parts = urlsplit(url)
        is_same_host = parts.netloc == page.host
        # The query and the parameters of a path usually have a session or a nonce.
        path = parts.path.partition(";")[0]
        location = path if is_same_host else f"{parts.hostname}{path}"
        if not is_same_host or page.prefix is None or not path.startswith(page.prefix):
            break
    return PageFinding(status=response.status, location=location[:_LOCATION_MAX])


async def _get(endpoint: Endpoint, url: str) -> HttpStream:
    parts = urlsplit(url)
    headers = (
        ("Host", parts.netloc),
        ("X-Forwarded-Proto", parts.scheme),
        ("User-Agent", "orca-update"),
        ("Accept", "text/html,*/*"),
        ("Connection", "close"),
    )
    async with HttpConnection(await connect_to_replica(endpoint.host, endpoint.host_port)) as connection:
        return await connection.send("GET", urlunsplit(("", "", parts.path, parts.query, "")), headers)
