"""Create a `docker` SDK client that keeps one connection. The SDK is slow to import, so import this module late."""

from typing import Any

import docker
from docker.transport.unixconn import UnixHTTPAdapter

_UNIX_SCHEME = "http+docker://"


class _SharedConnectionAdapter(UnixHTTPAdapter):
    """The SDK keeps a connection for each of its last 25 URLs, and most URLs name a container."""

    def get_connection(self, url: str | bytes, proxies: Any = None) -> Any:
        return super().get_connection(_UNIX_SCHEME, proxies)


def make_client(url: str, api_version: str) -> docker.APIClient:
    """Return a client of the engine at `url`."""
    client = docker.APIClient(base_url=url, version=api_version)
    client.trust_env = False  # proxy and .netrc lookups cost a fifth of each local call
    if isinstance(adapter := client.adapters.get(_UNIX_SCHEME), UnixHTTPAdapter):
        client.mount(_UNIX_SCHEME, _SharedConnectionAdapter(adapter.socket_path))
    return client
