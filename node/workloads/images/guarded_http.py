"""Request URLs that a project chose. Each connection, also after a redirect, must pass the egress guard."""

import base64
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Final
from urllib.parse import SplitResult, quote, unquote, urljoin, urlsplit, urlunsplit

import trio

from node.core.network import egress_connector
from node.core.network.egress import ALLOW_HINT
from node.core.network.egress_connector import DeniedError, Guard
from orca.client.responses import reason_of
from orca.client.tls import tls_connector
from orca.errors import ForbiddenError, PeerProtocolError
from orca.host.host_trust import client_context
from orca.http import Connect, HttpClient, HttpConnection, HttpStream, tcp_connector
from orca.version import VERSION

NETWORK_ERRORS: Final = (OSError, trio.BrokenResourceError, trio.TooSlowError)
_REDIRECTS_MAX: Final = 10
_PORTS: Final = {"http": 80, "https": 443}
_PRINTABLE: Final = bytes(range(0x21, 0x7F))
_HEADERS: Final = {"user-agent": f"orca/{VERSION}", "accept": "*/*", "accept-encoding": "identity"}


class GuardedClient(trio.abc.AsyncResource):
    """Raises like `orca.http`, ValueError for an invalid URL, and ForbiddenError from a `DeniedError`.

    `timeout_s` limits each step until a response's head. With `uses_proxy`, `HTTPS_PROXY` and the like apply.
    """

    def __init__(self, guard: Guard | None, timeout_s: float, *, uses_proxy: bool = False) -> None:
        self._guard = guard
        self._timeout_s = timeout_s
        self._uses_proxy = uses_proxy
        self._clients: dict[tuple[str, str, int], HttpClient] = {}

    @asynccontextmanager
    async def open(
        self,
        method: str,
        url: str,
        headers: Mapping[str, str],
        body: bytes = b"",
        *,
        follows_redirects: bool = True,
        repeats_post: bool = False,
    ) -> AsyncIterator[tuple[HttpStream, str]]:
        """Yield the final response and its URL. The `authorization` header goes to no other host or port.

        As in a browser, most redirects turn a POST into a GET, unless it `repeats_post`.
        """
        fields = _HEADERS | _login(urlsplit(url), "authorization")
        fields |= {name.lower(): value for name, value in headers.items() if name.lower() != "host"}
        for _ in range(_REDIRECTS_MAX + 1):
            parts = urlsplit(url)
            client = await self._client(url)
            target = quote(urlunsplit(("", "", parts.path or "/", parts.query, "")), _PRINTABLE)
            request = client.stream(method, target, headers=(*fields.items(),), body=body, timeout_s=self._timeout_s)
            async with request as response:
                location = response.header("location")
                if not (follows_redirects and location and response.status in {301, 302, 303, 307, 308}):
                    yield response, url
                    return

            url = urljoin(url, quote(location.encode("latin-1"), _PRINTABLE))
            if not _keeps_login(parts, urlsplit(url)):
                fields.pop("authorization", None)
            if method == "POST" and response.status < 307 and not repeats_post:
                method, body = "GET", b""
        raise PeerProtocolError(f"more than {_REDIRECTS_MAX} redirects")

    async def check(self, url: str) -> None:
        """Raise ForbiddenError if another program must not fetch `url`."""
        if self._guard is not None:
            parts = urlsplit(url)
            port = parts.port or _PORTS.get(parts.scheme, 80)
            if problem := await egress_connector.problem_with(parts.hostname or "", port, self._guard):
                raise ForbiddenError(problem, hint=ALLOW_HINT) from DeniedError(problem)

    async def aclose(self) -> None:
        """Close the idle connections."""
        for client in self._clients.values():
            await client.aclose()

    async def _client(self, url: str) -> HttpClient:
        parts = urlsplit(url)
        origin = _origin(parts)
        if origin not in self._clients:
            _, host, port = origin
            proxy = await trio.to_thread.run_sync(_proxy_for, url) if self._uses_proxy else None
            if proxy is not None:
                await self.check(url)  # the proxy resolves the name again
                connect: Connect = partial(_tunnel, proxy, host, port, self._timeout_s)
            else:
                connect = partial(self._connect, host, port)
            authority = parts.netloc.rpartition("@")[2].encode("idna").decode()
            self._clients[origin] = HttpClient(await _secured(connect, parts), host=authority)
        return self._clients[origin]

    async def _connect(self, host: str, port: int) -> trio.abc.Stream:
        with trio.fail_after(self._timeout_s):
            if self._guard is None:
                return await trio.open_tcp_stream(host, port)
            try:
                return await egress_connector.connect(host, port, self._guard)
            except DeniedError as error:
                raise ForbiddenError(str(error.strerror), hint=ALLOW_HINT) from error


def describe_failure(error: Exception) -> str:
    """Say why a request failed, without quoting the server or a URL, which may be signed."""
    if isinstance(error, OSError):
        return reason_of(error)
    if isinstance(error, trio.TooSlowError):
        return "it timed out"
    return "the connection was closed" if isinstance(error, trio.BrokenResourceError) else "invalid response"


def _origin(url: SplitResult) -> tuple[str, str, int]:
    if url.scheme not in _PORTS or not url.hostname:
        raise ValueError("expected an HTTP or HTTPS URL")
    return url.scheme, url.hostname, url.port or _PORTS[url.scheme]


def _keeps_login(source: SplitResult, target: SplitResult) -> bool:
    is_upgrade = _origin(source) == ("http", target.hostname, 80) and _origin(target) == ("https", target.hostname, 443)
    return is_upgrade or _origin(source) == _origin(target)


def _login(url: SplitResult, header: str) -> dict[str, str]:
    """Return the user and password in `url` as a header, if it has any."""
    if url.username is None:
        return {}
    pair = unquote(f"{url.username}:{url.password or ''}")
    return {header: f"Basic {base64.b64encode(pair.encode()).decode()}"}


async def _secured(connect: Connect, url: SplitResult) -> Connect:
    if url.scheme != "https":
        return connect
    return tls_connector(connect, await trio.to_thread.run_sync(client_context), url.hostname or "")


def _proxy_for(url: str) -> SplitResult | None:
    """Return the proxy that the environment names for `url`. Blocks."""
    from requests import utils  # unlike urllib, it understands the networks in NO_PROXY

    proxy = utils.select_proxy(url, utils.get_environ_proxies(url))
    if not proxy:
        return None
    return urlsplit(proxy if "://" in proxy else f"http://{proxy}")


async def _tunnel(proxy: SplitResult, host: str, port: int, timeout_s: float) -> trio.abc.Stream:
    _, proxy_host, proxy_port = _origin(proxy)
    connect = await _secured(tcp_connector(proxy_host, proxy_port), proxy)
    authority = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    headers = {"host": authority} | _login(proxy, "proxy-authorization")
    connection = HttpConnection(await connect())
    try:
        response = await connection.send("CONNECT", authority, (*headers.items(),), timeout_s=timeout_s)
        if not 200 <= response.status < 300:
            raise ConnectionError(f"the proxy responded with status {response.status}")
    except BaseException:
        await connection.aclose()
        raise
    return connection.stream
