"""TLS for the client's trio connections."""

import ssl
from typing import Final

import trio

from orca.http import Connect

HANDSHAKE_S: Final = 5.0


class HandshakeError(ConnectionError):
    """The server does not speak TLS, or is not trusted. `reason` is OpenSSL's name for the failure."""

    def __init__(self, cause: BaseException | None) -> None:
        self.reason = getattr(cause, "reason", None) or "the connection was closed"
        super().__init__(f"TLS failed: {cause if isinstance(cause, ssl.SSLError) else self.reason}")


def tls_connector(connect: Connect, context: ssl.SSLContext, host: str) -> Connect:
    """Wrap the connections of `connect` in TLS. A failed handshake raises OSError with the reason."""

    async def secured() -> trio.abc.Stream:
        plain = await connect()
        stream = trio.SSLStream(plain, context, server_hostname=host, https_compatible=True)
        try:
            with trio.fail_after(HANDSHAKE_S):
                await stream.do_handshake()
        except trio.TooSlowError as error:
            await trio.aclose_forcefully(plain)
            raise TimeoutError(f"no TLS handshake within {HANDSHAKE_S:g} s") from error
        except trio.BrokenResourceError as error:
            await trio.aclose_forcefully(plain)
            raise HandshakeError(error.__cause__) from error
        except BaseException:
            await trio.aclose_forcefully(plain)
            raise
        return stream

    return secured
