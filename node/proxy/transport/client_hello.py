"""Parse a TLS ClientHello without starting the handshake (RFC 8446 §4.1.2). No I/O.

The server name (RFC 6066 §3) and the ALPN protocols (RFC 7301 §3.1) are sent in plaintext.
"""

from collections.abc import Iterator
from typing import Final

import msgspec

HELLO_BYTES_MAX: Final = 16 * 1024
_HANDSHAKE: Final = 22
_CLIENT_HELLO: Final = 1
_SERVER_NAME: Final = 0
_PROTOCOLS: Final = 16


class ClientHello(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed ClientHello; `name` is lower case, and empty without SNI."""

    name: str = ""
    protocols: tuple[str, ...] = ()


def read_hello(received: bytes) -> ClientHello | None:
    """Parse the start of `received`; return None if incomplete, or an empty `ClientHello` if invalid."""
    message = b""
    at = 0
    while True:
        if len(received) < at + 5:
            return None if received[at : at + 1] in (b"", b"\x16") and at < HELLO_BYTES_MAX else ClientHello()
        length = int.from_bytes(received[at + 3 : at + 5], "big")
        if received[at] != _HANDSHAKE or not length or at + length > HELLO_BYTES_MAX:
            return ClientHello()
        if len(received) < at + 5 + length:
            return None
        message += received[at + 5 : at + 5 + length]
        at += 5 + length
        if message[0] != _CLIENT_HELLO:
            return ClientHello()
        if len(message) >= 4 and len(message) >= 4 + int.from_bytes(message[1:4], "big"):
            break
    try:
        return _read_message(message)
    except IndexError, UnicodeDecodeError, ValueError:
        return ClientHello()


def _read_message(message: bytes) -> ClientHello:
    """Parse the handshake message. Raises IndexError or ValueError if malformed; OpenSSL then rejects it too."""
    at = 4 + 2 + 32
    at += 1 + message[at]  # session id
    at += 2 + _number(message, at)  # ciphers
    at += 1 + message[at]  # compression
    name = ""
    protocols: tuple[str, ...] = ()
    for kind, content in _parts(message[at + 2 :], 2):
        if kind == _SERVER_NAME:
            name = content[5 : 5 + _number(content, 3)].decode("ascii").lower().removesuffix(".")
        elif kind == _PROTOCOLS:
            protocols = tuple(_texts(content[2:]))
    return ClientHello(name=name, protocols=protocols)


def _parts(content: bytes, width: int) -> Iterator[tuple[int, bytes]]:
    at = 0
    while at < len(content):
        length = _number(content, at + width)
        yield _number(content, at), content[at + 2 + width : at + 2 + width + length]
        at += 2 + width + length


def _texts(content: bytes) -> Iterator[str]:
    at = 0
    while at < len(content):
        yield content[at + 1 : at + 1 + content[at]].decode("latin-1")
        at += 1 + content[at]


def _number(content: bytes, at: int) -> int:
    return content[at] << 8 | content[at + 1]
