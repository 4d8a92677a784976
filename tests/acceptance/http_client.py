"""HTTP requests from inside a network namespace."""

import http.client
from urllib.parse import urlsplit

from tests.integration.node import Reply

CONNECT_TIMEOUT_S = 5
RESPONSE_TIMEOUT_S = 30


def request(namespace, method, url, *, body=None, headers=None):
    """Send one request to an IP address. A connection failure is reported as status 0, with the error as the body."""
    target = urlsplit(url)
    connection = http.client.HTTPConnection(target.netloc)
    with namespace.tcp_socket() as connection.sock:
        try:
            connection.sock.settimeout(CONNECT_TIMEOUT_S)
            connection.sock.connect((target.hostname, target.port or 80))
            connection.sock.settimeout(RESPONSE_TIMEOUT_S)
            connection.request(method, url.removeprefix(f"http://{target.netloc}"), body, headers or {})
            with connection.getresponse() as response:
                fields = {name.lower(): value for name, value in response.getheaders()}
                return Reply(response.status, fields, response.read())
        except (OSError, http.client.HTTPException) as error:
            return Reply(0, {}, repr(error).encode())
