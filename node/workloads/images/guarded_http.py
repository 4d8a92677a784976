"""Make a `requests` session connect only to addresses that a guard allows. Slow to import."""

import socket
from typing import Any
from urllib.parse import urlsplit

import requests
from requests.adapters import HTTPAdapter
from requests.utils import select_proxy

from node.core.egress import ALLOW_HINT
from node.core.egress_connector import DeniedError, Guard, check_name, connect_blocking
from orca.errors import ForbiddenError


class GuardedAdapter(HTTPAdapter):
    """Every request passes through here, including each redirect.

    A denial is a ForbiddenError, because `requests` would report any OSError as an unreachable server.
    """

    def __init__(self, guard: Guard, timeout_s: float) -> None:
        self._guard = guard
        self._timeout_s = timeout_s
        super().__init__()

    def init_poolmanager(self, *args: Any, **options: Any) -> None:
        """Replace the connection classes of direct connections."""
        super().init_poolmanager(*args, **options)

        def new_socket(connection: Any) -> socket.socket:
            try:
                return connect_blocking(connection.host, connection.port, self._guard, self._timeout_s)
            except DeniedError as error:
                raise ForbiddenError(str(error.strerror), hint=ALLOW_HINT) from error

        def guarded(pool: Any) -> type:
            connection = type("GuardedConnection", (pool.ConnectionCls,), {"_new_conn": new_socket})
            return type("GuardedPool", (pool,), {"ConnectionCls": connection})

        pools = self.poolmanager.pool_classes_by_scheme
        self.poolmanager.pool_classes_by_scheme = {scheme: guarded(pool) for scheme, pool in pools.items()}

    def send(self, request: requests.PreparedRequest, *args: Any, **options: Any) -> requests.Response:
        """Check the name if the node's proxy will resolve it."""
        if select_proxy(request.url or "", options.get("proxies")):
            self.check(request.url or "")
        return super().send(request, *args, **options)

    def check(self, url: str) -> None:
        """Raise ForbiddenError if another program must not fetch `url`."""
        parts = urlsplit(url)
        try:
            check_name(parts.hostname or "", parts.port or (443 if parts.scheme == "https" else 80), self._guard)
        except DeniedError as error:
            raise ForbiddenError(str(error.strerror), hint=ALLOW_HINT) from error
