"""Which responses declare that a cache may repeat them (RFC 9111)."""

import pytest

from node.proxy.holding.cacheability import is_cacheable

NOON = "Tue, 05 Jan 2027 12:00:00 GMT"
LATER = "Tue, 05 Jan 2027 12:01:00 GMT"


def fields_in(head):
    return [tuple(line.encode().split(b": ", 1)) for line in head.splitlines()]


@pytest.mark.parametrize(
    "head",
    [
        "Cache-Control: max-age=1",
        "cache-control: Public, MAX-AGE=31536000, immutable",
        "Cache-Control: s-maxage=60\nAge: 59\nVary: Accept-Encoding",
        "Cache-Control: max-age=60\nExpires: 0",
        f"Date: {NOON}\nExpires: {LATER}",
    ],
)
def test_explicitly_fresh_response_is_cacheable(head):
    assert is_cacheable(b"GET", fields_in(head), has_credentials=False)
    assert is_cacheable(b"HEAD", fields_in(head), has_credentials=False)
    assert not is_cacheable(b"POST", fields_in(head), has_credentials=False)


@pytest.mark.parametrize(
    "head",
    [
        "",
        f'ETag: "1"\nLast-Modified: {NOON}',
        "Cache-Control: public",
        "Cache-Control: max-age=0",
        "Cache-Control: max-age=-1",
        "Cache-Control: max-age",
        "Cache-Control: max-age=" + "9" * 5000,
        "Cache-Control: max-age=60, max-age=0",
        "Cache-Control: max-age=60, s-maxage=0",
        "Cache-Control: max-age=60, private",
        'Cache-Control: max-age=60, no-cache="X-Order"',
        "Cache-Control: max-age=60\nCache-Control: no-store",
        "Cache-Control: max-age=60\nPragma: no-cache",
        "Cache-Control: max-age=60\nSet-Cookie: session=1",
        "Cache-Control: max-age=60\nVary: Accept, *",
        "Cache-Control: max-age=60\nAge: 60",
        "Cache-Control: max-age=60\nAge: old",
        "Cache-Control: max-age=60\nContent-Type: text/event-stream; charset=utf-8",
        'Cache-Control: note="a, max-age=60, b"',
        f"Cache-Control: max-age=0\nDate: {NOON}\nExpires: {LATER}",
        f"Date: {LATER}\nExpires: {NOON}",
        f"Date: {NOON}\nExpires: 0",
        f"Date: {NOON}\nExpires: Tue, 05 Jan 99999999999999999999 12:00:00 GMT",
        f"Expires: {LATER}",
    ],
    ids=lambda head: head[:60],
)
def test_any_other_response_is_not(head):
    assert not is_cacheable(b"GET", fields_in(head), has_credentials=False)


@pytest.mark.parametrize(("directives", "expected"), [("max-age=60", False), ("public, max-age=60", True)])
def test_response_to_a_request_with_credentials_must_allow_sharing(directives, expected):
    """RFC 9111 §3.5."""
    assert is_cacheable(b"GET", fields_in(f"Cache-Control: {directives}"), has_credentials=True) is expected
