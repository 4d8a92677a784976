"""A session of `requests` that trusts the host's certificate authorities."""

from typing import Any

import requests
from requests.adapters import HTTPAdapter

from orca.host.host_trust import authorities_file, client_context


def requests_session() -> requests.Session:
    """Return a new session. It blocks, and raises OSError."""
    session = requests.Session()
    session.mount("https://", _HostTrustAdapter())
    return session


class _HostTrustAdapter(HTTPAdapter):
    def __init__(self) -> None:
        super().__init__()
        self._context = client_context()

    def build_connection_pool_key_attributes(self, request: Any, verify: Any, cert: Any = None) -> Any:
        """Use the host's context, also through a proxy."""
        host, pool_settings = super().build_connection_pool_key_attributes(request, verify, cert)
        return host, {**pool_settings, "ssl_context": self._context}

    def cert_verify(self, conn: Any, url: str, verify: Any, cert: Any) -> None:
        """Keep `requests` from adding certifi's list to that context, unless the host has no list."""
        if verify is True:
            verify = authorities_file() or True
        super().cert_verify(conn, url, verify, cert)
