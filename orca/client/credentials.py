"""Client credentials: an API token and the CA to trust. Does not import trio."""

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from orca.client.node_discovery import NodeAddress
from orca.errors import InvalidRequestError
from orca.host.host_trust import client_context
from orca.text import decode_text

if TYPE_CHECKING:
    import ssl

    from orca.http.connectors_and_listeners import Connect
    from orca.http.messages import Headers

TOKEN_BYTES_MAX: Final = 1024


class Credentials(msgspec.Struct, frozen=True, kw_only=True):
    """API token (may be empty) and trusted CA.

    With `ca_file`, the cluster CA in PEM, the node needs a certificate from that CA for any name. Without it, HTTPS
    uses the system trust store and verifies the hostname.
    """

    token: str = ""
    ca_file: str = ""

    @property
    def headers(self) -> Headers:
        """Headers to send with every request."""
        return (("authorization", f"Bearer {self.token}"),) if self.token else ()

    def tls(self) -> ssl.SSLContext:
        """Build the TLS context. Raises InvalidRequestError if the CA file is unusable."""
        import ssl  # imported late: it costs as much as the rest of a simple command

        try:
            context = client_context(cafile=self.ca_file or None)
        except (OSError, ssl.SSLError) as error:
            raise InvalidRequestError(f"cannot use the CA file {self.ca_file}: {error}") from error
        if self.ca_file:
            # Only nodes have certificates from this CA, and a user may reach one under any name.
            context.check_hostname = False
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        return context

    def connector(self, address: NodeAddress) -> Connect:
        """Return a trio connector for `address`."""
        if not address.is_tls:
            return address.connector()
        from orca.client.tls import tls_connector

        return tls_connector(address.connector(), self.tls(), address.host)


NO_CREDENTIALS: Final = Credentials()


def find_credentials(environ: Mapping[str, str], token: str | None = None, ca_file: str | None = None) -> Credentials:
    """Take the token from `token`, $ORCA_TOKEN or $ORCA_TOKEN_FILE, and the CA from `ca_file` or $ORCA_CA.

    A token of the form `@FILE` is read from that file's first line, since command lines are visible to other users.
    Raises InvalidRequestError if the file is unreadable.
    """
    text = token or environ.get("ORCA_TOKEN", "")
    if text.startswith("@"):
        text = _read_token(text[1:])
    elif not text and environ.get("ORCA_TOKEN_FILE"):
        text = _read_token(environ["ORCA_TOKEN_FILE"])
    if not text.isascii() or text.split() not in ([], [text]):
        raise InvalidRequestError("the API token contains spaces or invalid characters; expected orca-api-…")
    return Credentials(token=text, ca_file=ca_file or environ.get("ORCA_CA", ""))


def _read_token(path: str) -> str:
    try:
        with Path(path).open("rb") as file:
            content = file.read(TOKEN_BYTES_MAX)
    except OSError as error:
        raise InvalidRequestError(f"cannot read the token file {path}: {error}") from error

    token = decode_text(content, path).partition("\n")[0].strip()
    if not token:  # without one, a local command would have its user's rights instead of the token's
        raise InvalidRequestError(f"the first line of the token file {path} is empty; expected orca-api-…")
    return token
