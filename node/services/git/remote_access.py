"""Where a webhook's fetches may connect, and which of them get its credentials."""

import re
from base64 import b64encode
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import urljoin, urlsplit

from node.core.network.egress import url_host
from node.core.network.egress_connector import Guard
from orca.errors import InvalidRequestError

_HTTP_URL: Final = re.compile(r"https?://[!-?A-~]{1,900}")
_USER: Final = re.compile(r"(?<=://)[^/]*@")
_SSH_URL: Final = re.compile(r"(?:ssh|git|git\+ssh)://([\w.-]+)(?::\d+)?/(.+)|(?:[\w.-]+@)?([\w.-]+):(?!:|//)/?(.+)")


def is_http_url(url: str) -> bool:
    """Return whether `url` is HTTP(S) in printable ASCII, without `@`. Other schemes reach local files."""
    return _HTTP_URL.fullmatch(url) is not None and url_host(url) is not None


@dataclass(frozen=True)
class RemoteAccess:
    """`repository` is the webhook's URL, and `credentials` are a token, `user:password` or empty."""

    repository: str
    credentials: str = field(repr=False)
    guard: Guard

    def authorization(self, url: str) -> str:
        """Return the Authorization header for `url`; empty unless it has the repository's scheme, host and port."""
        is_same_scheme = urlsplit(url).scheme == urlsplit(self.repository).scheme
        if not self.credentials or not is_same_scheme or url_host(url) != url_host(self.repository):
            return ""
        pair = self.credentials if ":" in self.credentials else f"oauth2:{self.credentials}"
        return f"Basic {b64encode(pair.encode()).decode()}"

    def is_git_host(self, name: str, port: int) -> bool:
        """Return whether this is the repository's host and port, or the HTTPS port to which port 80 redirects."""
        own = url_host(self.repository)
        return own == (name.lower(), port) or (own == (name.lower(), 80) and port == 443)

    def resolve(self, url: str, parent: str) -> str:
        """Return the HTTP(S) form of a `url` in the files of the repository `parent`. Raises InvalidRequestError."""
        url = _USER.sub("", url, count=1)
        if url.startswith(("./", "../")):
            url = urljoin(parent.rstrip("/") + "/", url)
        elif ssh := _SSH_URL.fullmatch(url):
            # A node has no SSH key, and git hosts serve the same path over HTTPS.
            host, path = filter(None, ssh.groups())
            own = urlsplit(self.repository)
            url = f"{own.scheme}://{own.netloc}/{path}" if host.lower() == own.hostname else f"https://{host}/{path}"
        if not is_http_url(url):
            raise InvalidRequestError(f"invalid URL {url[:200]!r}: must be an HTTP(S), SSH or relative URL in ASCII")
        return url
