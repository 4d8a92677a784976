"""The request and response of the sender process. No I/O."""

import msgspec


class SendRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A message and its destination."""

    address: str
    title: str
    body: str
    kind: str
    identity: str


class SendResult(msgspec.Struct, frozen=True, kw_only=True):
    """The delivery error, or an empty string on success."""

    problem: str = ""
