"""The PROXY protocol, with the examples from HAProxy's specification, however they are split."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.proxy.errors import BadHeadError
from node.proxy.transport.proxy_protocol import SIGNATURE, ProxyHeader, make_proxy_header, read_proxy_header

LINE = b"PROXY TCP4 192.168.0.1 192.168.0.11 56324 443\r\n"
LOCAL = SIGNATURE + b"\x20\x00\x00\x00"


@pytest.mark.parametrize(
    ("said", "client"),
    [
        (LINE, "192.168.0.1"),
        (b"PROXY TCP6 2001:DB8::1 ::1 1 2\r\n", "2001:db8::1"),
        (b"PROXY UNKNOWN\r\n", ""),
        (b"PROXY UNKNOWN ffff::1 ffff::2 65535 65535\r\n", ""),
        (LOCAL, ""),
        (make_proxy_header(2, ("192.0.2.7", 1), ("192.0.2.8", 2)), "192.0.2.7"),
        (make_proxy_header(2, ("2001:db8::7", 1), ("192.0.2.8", 2)), "2001:db8::7"),
        (make_proxy_header(1, ("2001:db8::7%eth0", 1), ("::1", 2)), "2001:db8::7"),
    ],
)
def test_client_address_comes_from_the_header(said: bytes, client: str) -> None:
    assert read_proxy_header(said + b"GET /") == ProxyHeader(length=len(said), client=client)
    assert all(read_proxy_header(said[:count]) is None for count in range(len(said)))


def test_header_extensions_are_skipped() -> None:
    """§2.2.1: TLVs."""
    plain = make_proxy_header(2, ("192.0.2.7", 1), ("192.0.2.8", 2))
    added = plain[:14] + (12 + 5).to_bytes(2, "big") + plain[16:] + b"\x04\x00\x02hi"
    assert read_proxy_header(added) == ProxyHeader(length=len(added), client="192.0.2.7")


@pytest.mark.parametrize(
    "said",
    [
        b"GET / HTTP/1.1\r\n",
        b"PROXY TCP4 nobody 192.168.0.11 56324 443\r\n",
        b"PROXY TCP4 192.168.0.1\r\n",
        b"PROXY TCP4 " + b"1" * 107,
        SIGNATURE + b"\x31\x11\x00\x0c" + bytes(12),
        SIGNATURE + b"\x21\x11\x00\x04" + bytes(4),
    ],
)
def test_malformed_header_is_rejected(said: bytes) -> None:
    with pytest.raises(BadHeadError):
        read_proxy_header(said)


@given(st.binary(max_size=130))
def test_any_bytes_are_read_or_rejected(noise: bytes) -> None:
    for said in (noise, SIGNATURE + noise, b"PROXY " + noise):
        try:
            read_proxy_header(said)
        except BadHeadError:
            continue
