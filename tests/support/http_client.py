"""HTTP requests to a loopback port, or from inside a network namespace."""

import contextlib
import http.client
import json
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import urlsplit

from tests.support.waiting import PATIENCE_S

CONNECT_TIMEOUT_S = 5
RESPONSE_TIMEOUT_S = 30


@dataclass(frozen=True)
class Reply:
    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def text(self):
        return self.body.decode()

    def json(self):
        return json.loads(self.body)


def fetch(port, method, path, *, body=None, headers=None, timeout_s=PATIENCE_S):
    """Send one request to a loopback port, on a new connection."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout_s)
    try:
        connection.request(method, path, body=body, headers=dict(headers or {}))
        response = connection.getresponse()
        return Reply(response.status, {key.lower(): value for key, value in response.getheaders()}, response.read())
    finally:
        connection.close()


def request(namespace, method, url, *, body=None, headers=None, tls=None, timeout_s=RESPONSE_TIMEOUT_S):
    """Send one request to an IP address. A connection failure is reported as status 0, with the error as the body.

    `tls` is a context that verifies the server as the `host` in `headers`.
    """
    target = urlsplit(url)
    connection = http.client.HTTPConnection(target.netloc)
    with namespace.tcp_socket() as connection.sock, contextlib.closing(connection):
        try:
            connection.sock.settimeout(CONNECT_TIMEOUT_S)
            connection.sock.connect((target.hostname, target.port or 80))
            connection.sock.settimeout(timeout_s)
            if tls:
                connection.sock = tls.wrap_socket(connection.sock, server_hostname=headers["host"])
            connection.request(method, url.removeprefix(f"{target.scheme}://{target.netloc}"), body, headers or {})
            with connection.getresponse() as response:
                fields = {name.lower(): value for name, value in response.getheaders()}
                return Reply(response.status, fields, response.read())
        except (OSError, http.client.HTTPException) as error:
            return Reply(0, {}, repr(error).encode())
