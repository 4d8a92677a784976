"""Parsing of OpenSSL's TLS ClientHello, however it is split."""

import ssl

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.proxy.transport.client_hello import ClientHello, read_hello


def said(name: str | None = "shop.example", protocols: tuple[str, ...] = ()) -> bytes:
    context = ssl.create_default_context()
    context.check_hostname = name is not None
    if protocols:
        context.set_alpn_protocols(list(protocols))
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = context.wrap_bio(incoming, outgoing, server_hostname=name)
    with pytest.raises(ssl.SSLWantReadError):
        tls.do_handshake()
    return outgoing.read()


def test_sni_and_alpn_are_parsed() -> None:
    assert read_hello(said("Shop.Example", ("h2", "http/1.1"))) == ClientHello(
        name="shop.example", protocols=("h2", "http/1.1")
    )
    assert read_hello(said(None)) == ClientHello()


def test_incomplete_hello_is_undecided() -> None:
    whole = said(protocols=("acme-tls/1",))
    assert all(read_hello(whole[:count]) is None for count in range(len(whole)))
    assert read_hello(whole + b"more") == ClientHello(name="shop.example", protocols=("acme-tls/1",))


def test_hello_split_across_records_is_reassembled() -> None:
    """RFC 8446 §5.1."""
    message = said()[5:]
    pieces = (message[:3], message[3:90], message[90:])
    records = b"".join(b"\x16\x03\x01" + len(one).to_bytes(2, "big") + one for one in pieces)
    assert read_hello(records) == ClientHello(name="shop.example")


def test_non_tls_data_is_an_empty_hello() -> None:
    assert read_hello(b"GET / HTTP/1.1\r\n") == ClientHello()
    assert read_hello(b"GE") == ClientHello()


@given(st.binary(max_size=300), st.integers(0, 400), st.integers(0, 255))
def test_arbitrary_bytes_never_raise(noise: bytes, at: int, value: int) -> None:
    read_hello(noise)
    read_hello(b"\x16\x03\x01" + len(noise).to_bytes(2, "big") + b"\x01" + noise)
    damaged = bytearray(_WHOLE)
    damaged[at % len(damaged)] = value
    read_hello(bytes(damaged))


_WHOLE = said()
