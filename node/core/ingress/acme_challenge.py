"""An ACME challenge response, which ingress obtains and the proxy serves. No I/O."""

import enum

import msgspec


class ChallengeType(enum.Enum):
    """An ACME challenge type."""

    HTTP = "http-01"
    TLS = "tls-alpn-01"
    DNS = "dns-01"


class ChallengeResponse(msgspec.Struct, frozen=True, kw_only=True):
    """The response to publish for `domain`: the key `authorization` for the CA's `token` (RFC 8555 §8.1)."""

    domain: str
    kind: ChallengeType
    token: str
    authorization: str
