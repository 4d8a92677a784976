"""Decide whether a response declares that a cache may repeat it (RFC 9111). No I/O.

Such a response cannot promise anything about the present data, so it need not wait for a standby. Every doubt counts
against it, because holding a response only costs time.
"""

from collections.abc import Sequence
from email.utils import mktime_tz, parsedate_tz
from typing import Final

from node.proxy.http1.header_parser import Field

_CACHED_METHODS: Final = frozenset({b"GET", b"HEAD"})
_FORBIDDING: Final = frozenset({b"no-store", b"no-cache", b"private"})
_LIFETIMES: Final = frozenset({b"max-age", b"s-maxage"})
_SHARING: Final = frozenset({b"public", b"s-maxage", b"must-revalidate"})
"""One of these lets a cache store the response to a request with credentials (§3.5)."""
_DIGITS_MAX: Final = 18


def is_cacheable(method: bytes, fields: Sequence[Field], *, has_credentials: bool) -> bool:
    """Return whether a final response with `fields` is explicitly fresh, for every client."""
    if method not in _CACHED_METHODS:
        return False
    values: dict[bytes, list[bytes]] = {}
    for name, value in fields:
        values.setdefault(name.lower(), []).append(value)
    if b"cache-control" not in values and b"expires" not in values:
        return False

    # A quoted argument can contain anything, including what looks like another directive.
    if any(b'"' in value for value in values.get(b"cache-control", ())):
        return False
    directives = [member.partition(b"=") for member in _members(values, b"cache-control")]
    names = {name.strip() for name, _, _ in directives}
    if names & _FORBIDDING or b"no-cache" in _members(values, b"pragma"):
        return False
    if b"set-cookie" in values or b"*" in _members(values, b"vary") or (has_credentials and not names & _SHARING):
        return False
    # Each event is news, whatever a server adds to all of its responses.
    if any(kind.startswith(b"text/event-stream") for kind in _members(values, b"content-type")):
        return False

    lifetimes_s = [_seconds(argument) for name, _, argument in directives if name.strip() in _LIFETIMES]
    if not lifetimes_s:
        lifetimes_s = [_expires_after_s(values.get(b"expires", []), values.get(b"date", []))]
    ages_s = [_seconds(age) for age in _members(values, b"age")] or [0]
    return all(
        age_s is not None and lifetime_s is not None and age_s < lifetime_s
        for lifetime_s in lifetimes_s
        for age_s in ages_s
    )


def _members(values: dict[bytes, list[bytes]], name: bytes) -> list[bytes]:
    """Return the members of a list field, in lower case."""
    return [member.strip() for value in values.get(name, ()) for member in value.lower().split(b",")]


def _seconds(text: bytes) -> int | None:
    return int(text) if text.isdigit() and len(text) <= _DIGITS_MAX else None


def _expires_after_s(expires: list[bytes], date: list[bytes]) -> int | None:
    """Return the lifetime by the app's own clock; None unless it has sent one valid date of each kind."""
    if len(expires) != 1 or len(date) != 1:
        return None
    expires_at = parsedate_tz(expires[0].decode("latin-1"))
    sent_at = parsedate_tz(date[0].decode("latin-1"))
    if expires_at is None or sent_at is None:
        return None
    try:
        return mktime_tz(expires_at) - mktime_tz(sent_at)
    except OverflowError, ValueError:
        return None
