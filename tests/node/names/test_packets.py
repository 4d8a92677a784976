"""Questions as resolvers send them, and answers that they understand; anything else is dropped."""

import socket
import struct
from ipaddress import IPv4Address

from hypothesis import example, given
from hypothesis import strategies as st

from node.names.naming import asked_for
from node.names.packets import answer, pass_by, read_question
from node.names.upstream import domains_in, reachable, servers_in
from tests.gossip.fuzz import damaged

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


def test_a_name_is_answered_with_its_addresses_and_not_with_others() -> None:
    asked = read_question(question("DB.default.shop.orca.internal"))
    assert asked is not None
    assert (asked.name, asked.is_address) == ("db.default.shop.orca.internal", True)
    reply = answer(asked, [IPv4Address("172.18.0.2"), IPv4Address("198.18.0.20")])
    assert read(reply) == (7, 0, True, 2)
    assert socket.inet_aton("172.18.0.2") in reply
    assert read(answer(asked, None)) == (7, NXDOMAIN, True, 0), "final, or the engine would ask the next one"
    newer = read_question(question("db.default.shop.orca.internal", AAAA))
    assert newer is not None
    assert read(answer(newer, [IPv4Address("172.18.0.2")])) == (7, 0, True, 0), "it is there, without such an address"
    assert read(pass_by(asked)) == (7, SERVFAIL, False, 0)


def test_damaged_questions_are_answered_or_dropped() -> None:
    for packet in damaged([question("db.default.shop.orca.internal"), question("example.com", AAAA)], 5000):
        asked = read_question(packet)
        if asked is not None:
            read(answer(asked, [IPv4Address("10.0.0.1")]))
            read(pass_by(asked))


@given(st.binary(max_size=600))
def test_bytes_that_are_no_question_are_dropped(packet: bytes) -> None:
    read_question(packet)
    read_question(question("db.x.orca.internal")[:12] + packet)


LABELS = st.builds(lambda size, byte: bytes([size, *[byte] * size]), st.integers(1, 191), st.integers(0, 255))
POINTERS = st.integers(0, 80).map(lambda at: bytes([0xC0, at]))


@given(st.lists(LABELS | POINTERS, max_size=8).map(b"".join))
@example(b"\x40" + b"a" * 64)
@example(b"\x01a" * 128)
@example(b"\x01a\xc0\x0c")
def test_whatever_name_is_read_can_be_answered(name: bytes) -> None:
    packet = question("orca.internal")
    asked = read_question(packet[:12] + name + packet[12:])
    if asked is not None:
        asked_for(asked.name)
        read(answer(asked, [IPv4Address("10.0.0.1")]))
        read(pass_by(asked))


def test_the_longest_name_is_answered() -> None:
    asked = read_question(question(".".join(["a" * 63] * 3 + ["a" * 61])))
    assert asked is not None
    read(pass_by(asked))


def test_the_resolvers_of_this_computer_are_those_that_it_uses_and_containers_get_those_that_they_reach() -> None:
    text = "# by hand\nsearch old.example\nnameserver 127.0.0.53\nnameserver fe80::1%eth0\nnameserver nonsense\n"
    text += "nameserver 10.0.0.2 # dns\nsearch corp.example example\noptions edns0\nnameserver\n"
    assert servers_in(text) == ("127.0.0.53", "fe80::1%eth0", "10.0.0.2")
    assert reachable(servers_in(text)) == ("fe80::1%eth0", "10.0.0.2")
    assert domains_in(text) == ("corp.example", "example")
    assert domains_in("") == ()
