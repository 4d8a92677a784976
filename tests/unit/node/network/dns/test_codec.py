"""DNS query parsing and response encoding. Invalid packets are dropped."""

import socket
import struct

import dnslib
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from node.network.dns.codec import answer, pass_by, read_question
from node.network.dns.forwarder import domains_in, reachable, servers_in
from node.network.dns.names import parse_name
from tests.support.gossip.fuzz import damaged

A, AAAA = 1, 28
NXDOMAIN, SERVFAIL = 3, 2


def question(name: str, kind: int = A, *, number: int = 7) -> bytes:
    labels = b"".join(bytes([len(part)]) + part.encode() for part in name.split("."))
    return struct.pack("!6H", number, 0x0100, 1, 0, 0, 0) + labels + b"\0" + struct.pack("!2H", kind, 1)


def read(packet: bytes) -> tuple[int, int, bool, int]:
    """Number, code, whether it is final, and how many answers."""
    number, flags, _, answers, _, _ = struct.unpack_from("!6H", packet)
    assert flags & 0x8000, "a reply"
    return number, flags & 15, bool(flags & 0x0400), answers


def test_name_is_answered_with_its_addresses_and_not_with_others() -> None:
    asked = read_question(question("DB.default.shop.orca.internal"))
    assert asked is not None
    assert (asked.name, asked.is_address) == ("db.default.shop.orca.internal", True)
    reply = answer(asked, ["172.18.0.2", "198.18.0.20"])
    assert read(reply) == (7, 0, True, 2)
    assert socket.inet_aton("172.18.0.2") in reply
    assert read(answer(asked, None)) == (7, NXDOMAIN, True, 0), "final, or the engine would ask the next one"
    newer = read_question(question("db.default.shop.orca.internal", AAAA))
    assert newer is not None
    assert read(answer(newer, ["172.18.0.2"])) == (7, 0, True, 0), "it is there, without such an address"
    assert read(pass_by(asked)) == (7, SERVFAIL, False, 0)


@pytest.mark.parametrize(
    ("edns_bytes", "is_tcp", "limit"), [(0, False, 512), (1232, False, 1232), (60_000, False, 4096), (0, True, 65_535)]
)
def test_large_response_is_truncated_to_what_the_client_accepts(edns_bytes, is_tcp, limit):
    addresses = [f"10.0.{number // 250}.{number % 250}" for number in range(300)]
    query = dnslib.DNSRecord.question("tasks.db.default.shop.orca.internal")
    if edns_bytes:
        query.add_ar(dnslib.EDNS0(udp_len=edns_bytes))
    packet = answer(read_question(query.pack(), is_tcp=is_tcp), addresses)
    reply = dnslib.DNSRecord.parse(packet)
    assert (reply.header.tc, len(reply.ar)) == (not is_tcp, bool(edns_bytes))
    assert len(reply.rr) == 300 if is_tcp else limit - 16 < len(packet) <= limit


def test_corrupt_questions_are_answered_or_dropped() -> None:
    for packet in damaged([question("db.default.shop.orca.internal"), question("example.com", AAAA)], 5000):
        asked = read_question(packet)
        if asked is not None:
            read(answer(asked, ["10.0.0.1"]))
            read(pass_by(asked))


@given(st.binary(max_size=600))
def test_invalid_query_is_dropped(body: bytes) -> None:
    valid = question("db.x.orca.internal")
    assert read_question(valid + body) is not None, "what follows a question is ignored"
    assert read_question(valid[: len(body) % len(valid)]) is None, "truncated"
    for flags, count in ((0x8000, 1), (0x2800, 1), (0x0100, 0), (0x0100, 2)):  # a response, an update, not one question
        header = struct.pack("!6H", 7, flags, count, 0, 0, 0)
        assert read_question(header + body) is None
        assert read_question(header + valid[12:] + body) is None
    asked = read_question(valid[:12] + body)
    assert asked is None or read(answer(asked, None)) == (7, NXDOMAIN, True, 0)


LABELS = st.builds(lambda size, byte: bytes([size, *[byte] * size]), st.integers(1, 191), st.integers(0, 255))
POINTERS = st.integers(0, 80).map(lambda at: bytes([0xC0, at]))


@given(st.lists(LABELS | POINTERS, max_size=8).map(b"".join))
@example(b"\x40" + b"a" * 64)
@example(b"\x01a" * 128)
@example(b"\x01a\xc0\x0c")
def test_any_parsed_name_can_be_answered(name: bytes) -> None:
    packet = question("orca.internal")
    asked = read_question(packet[:12] + name + packet[12:])
    if asked is not None:
        parse_name(asked.name)
        read(answer(asked, ["10.0.0.1"]))
        read(pass_by(asked))


def test_longest_name_is_answered() -> None:
    asked = read_question(question(".".join(["a" * 63] * 3 + ["a" * 61])))
    assert asked is not None
    read(pass_by(asked))


def test_host_resolvers_are_detected_and_containers_get_reachable_ones() -> None:
    text = "# by hand\nsearch old.example\nnameserver 127.0.0.53\nnameserver fe80::1%eth0\nnameserver nonsense\n"
    text += "nameserver 10.0.0.2 # dns\nsearch corp.example example\noptions edns0\nnameserver\n"
    assert servers_in(text) == ("127.0.0.53", "fe80::1%eth0", "10.0.0.2")
    assert reachable(servers_in(text)) == ("fe80::1%eth0", "10.0.0.2")
    assert domains_in(text) == ("corp.example", "example")
    assert domains_in("") == ()
