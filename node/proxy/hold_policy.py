"""Decide which HTTP responses can tell a client that something is saved, and so wait for a standby. No I/O."""

from typing import Final

SAFE_METHODS: Final = frozenset({b"GET", b"HEAD", b"OPTIONS", b"TRACE", b"PROPFIND", b"REPORT", b"SEARCH", b"QUERY"})
"""These change nothing, according to IANA's registry. Any other method may, including one that is unknown."""

ALWAYS_HELD_STATUSES: Final = frozenset({301, 302, 303, 307, 308, 409, 412})
"""A login callback or a confirmation link is a GET that writes and then redirects. A client that retries a request
takes 409 and 412 to mean that its first attempt has succeeded."""

_ALREADY_DONE: Final = frozenset({(b"DELETE", 404), (b"DELETE", 410), (b"MKCOL", 405)})
"""Other errors that a retrying client takes for a success."""


def may_modify(method: bytes, target: str) -> bool:
    """Return whether a request may write, or may fetch the acknowledgement of a write."""
    if method not in SAFE_METHODS:
        return True
    # Until socket.io has switched to a WebSocket, the server's messages are the responses to GETs.
    return "transport=polling" in target and "EIO=" in target


def reports_success(method: bytes, status: int) -> bool:
    """Return whether the client of a modifying request may conclude from `status` that its change is made."""
    return status < 400 or (method, status) in _ALREADY_DONE
