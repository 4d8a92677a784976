"""WebSockets through the proxy, after the groups of cases that Autobahn's test suite has (RFC 6455).

wsproto stands behind the proxy and answers each message with the same; a client in front of it writes frames by hand,
right and wrong ones. What comes back has to be, byte for byte, what a strict server says to the case. With wsproto
1.3.2 all pass:

    group                 cases   what is sent
    1  framing               16   text and binary of 0 to 65,536 bytes, at once and cut anywhere
    2  pings                  7   with and without words, too long, a pong that nobody asked for, a thousand in a row
    3  reserved bits          3   without an extension that would mean something by them
    4  opcodes                4   that are reserved, of data and of control
    5  fragmentation          7   with pings in between, a rest without a beginning, a beginning without a rest
    6  UTF-8                  5   cut inside a character, and none at all
    7  closing               13   every class of codes, with and without reasons, and words after the end
    9  size                   3   4 MiB in one frame, in pieces of 64 KiB and of 1 KiB
    12 compression            2   permessage-deflate is agreed on past the proxy
    opening                   5   sub-protocols, and refusals, after which the connection is fit for requests

Group 8 of the suite does not exist, and 10 is in 9 here. The suite itself (25.10.1) runs in Python 2 only.
"""

import struct
from collections.abc import Sequence
from typing import Final

import pytest
from wsproto import ConnectionType, WSConnection
from wsproto.events import (
    AcceptConnection,
    BytesMessage,
    CloseConnection,
    Message,
    Ping,
    RejectConnection,
    RejectData,
    Request,
    TextMessage,
)
from wsproto.extensions import PerMessageDeflate

from tests.support.node.proxy.proxy_world import Peer, World, proxy_world

MORE, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10
OPENING: Final = (
    b"GET /%b HTTP/1.1\r\nHost: a\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n%b\r\n"
)
ACCEPTED: Final = b"\r\nSec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n"


def frame(kind: int, payload: bytes = b"", *, is_last: bool = True, bits: int = 0, masked: bool = True) -> bytes:
    """A frame as RFC 6455 §5.2 draws it; those of clients are masked, here by zeros in the end and ones before."""
    start = bytes([is_last << 7 | bits << 4 | kind])
    length, mark = len(payload), masked << 7
    if length < 126:
        size = bytes([mark | length])
    elif length < 65_536:
        size = bytes([mark | 126]) + struct.pack("!H", length)
    else:
        size = bytes([mark | 127]) + struct.pack("!Q", length)
    if not masked:
        return start + size + payload
    mask = b"\xff\xff\x00\x00"
    hidden = bytearray(payload)
    for place in (0, 1):
        hidden[place::4] = hidden[place::4].translate(_INVERTED)
    return start + size + mask + hidden


_INVERTED: Final = bytes(255 - value for value in range(256))


def closing(code: int | None = None, reason: bytes = b"") -> bytes:
    return b"" if code is None else struct.pack("!H", code) + reason


def answers(*frames: tuple[int, bytes]) -> bytes:
    return b"".join(frame(kind, payload, masked=False) for kind, payload in frames)


async def echo(peer: Peer) -> None:
    """A server that is as strict as wsproto is; `/no` and `/old` it refuses."""
    connection, message = WSConnection(ConnectionType.SERVER), bytearray()
    while await peer.more():
        connection.receive_data(peer.buffer)
        peer.buffer = b""
        for event in connection.events():
            match event:
                case Request(target="/no"):
                    await peer.send(connection.send(RejectConnection(status_code=403, has_body=True)))
                    await peer.send(connection.send(RejectData(data=b"no", body_finished=True)))
                    connection = WSConnection(ConnectionType.SERVER)
                case Request():
                    chosen = event.subprotocols[-1] if event.subprotocols else None
                    await peer.send(
                        connection.send(AcceptConnection(subprotocol=chosen, extensions=[PerMessageDeflate()]))
                    )
                case Message():
                    message += event.data.encode() if isinstance(event.data, str) else bytes(event.data)
                    if event.message_finished:
                        back = (
                            TextMessage(message.decode())
                            if isinstance(event, TextMessage)
                            else BytesMessage(bytes(message))
                        )
                        await peer.send(connection.send(back))
                        message.clear()
                case Ping():
                    await peer.send(connection.send(event.response()))
                case CloseConnection():
                    await peer.send(connection.send(event.response()))
                    return


async def open_socket(world: World, *lines: bytes) -> Peer:
    client = await world.client()
    await client.send(OPENING % (b"", b"".join(line + b"\r\n" for line in lines)))
    head = await client.head()
    assert head.startswith(b"HTTP/1.1 101 ")
    assert ACCEPTED.lower() in head.lower()
    return client


END = frame(CLOSE, closing(1000))
ENDED = (CLOSE, closing(1000))
FAILED, GARBLED = 1002, 1007
SIZES = (0, 125, 126, 127, 128, 65_535, 65_536)
CHARACTERS = "κόσμε €🐋".encode()
"""Characters of one to four bytes."""
Case = tuple[str, Sequence[bytes], bytes | int]
"""Its name, what is sent in which pieces, and what comes back: frames, or only a code for what was wrong."""


def _in_bytes(whole: bytes) -> list[bytes]:
    return [whole[place : place + 1] for place in range(len(whole))]


CASES: Final[list[Case]] = [
    *(
        (f"1 {kind} of {size}", [frame(kind, b"*" * size), END], answers((kind, b"*" * size), ENDED))
        for kind in (TEXT, BINARY)
        for size in SIZES
    ),
    *(
        (f"1 {kind} in bytes", _in_bytes(frame(kind, b"*" * 130) + END), answers((kind, b"*" * 130), ENDED))
        for kind in (TEXT, BINARY)
    ),
    ("2 ping", [frame(PING) + END], answers((PONG, b""), ENDED)),
    ("2 ping with words", [frame(PING, b"hello") + END], answers((PONG, b"hello"), ENDED)),
    ("2 ping of 125", [frame(PING, b"\xfe" * 125) + END], answers((PONG, b"\xfe" * 125), ENDED)),
    ("2 ping of 126", [frame(PING, b"\xfe" * 126) + END], FAILED),
    ("2 pong unasked", [frame(PONG, b"x") + frame(PING, b"y") + END], answers((PONG, b"y"), ENDED)),
    ("2 ten pings", [frame(PING, b"%d" % n) for n in range(10)] + [END],
     answers(*((PONG, b"%d" % n) for n in range(10)), ENDED)),
    ("2 a flood", [b"".join(frame(PING, b"%d" % n) for n in range(1000)) + END],
     answers(*((PONG, b"%d" % n) for n in range(1000)), ENDED)),
    *((f"3 bits {bits}", [frame(TEXT, b"a", bits=bits)], FAILED) for bits in (1, 2, 7)),
    *((f"4 opcode {kind}", [frame(kind, b"")], FAILED) for kind in (3, 7, 11, 15)),
    ("5 in two", [frame(TEXT, b"one ", is_last=False), frame(MORE, b"two"), END], answers((TEXT, b"one two"), ENDED)),
    ("5 ping between", [frame(TEXT, b"one ", is_last=False) + frame(PING, b"?") + frame(MORE, b"two") + END],
     answers((PONG, b"?"), (TEXT, b"one two"), ENDED)),
    ("5 empty pieces", [frame(TEXT, is_last=False), frame(MORE, is_last=False), frame(MORE, b"x"), END],
     answers((TEXT, b"x"), ENDED)),
    ("5 ping in pieces", [frame(PING, b"a", is_last=False) + frame(MORE, b"b")], FAILED),
    ("5 rest without a beginning", [frame(MORE, b"x")], FAILED),
    ("5 beginning without a rest", [frame(TEXT, b"a", is_last=False) + frame(TEXT, b"b")], FAILED),
    ("5 in bytes", _in_bytes(frame(BINARY, b"one ", is_last=False) + frame(PING) + frame(MORE, b"two") + END),
     answers((PONG, b""), (BINARY, b"one two"), ENDED)),
    ("6 cut in characters", [
        *(frame(MORE if place else TEXT, CHARACTERS[place : place + 1], is_last=False)
          for place in range(len(CHARACTERS))), frame(MORE), END], answers((TEXT, CHARACTERS), ENDED)),
    ("6 bytes one by one", _in_bytes(frame(TEXT, CHARACTERS) + END), answers((TEXT, CHARACTERS), ENDED)),
    ("6 surrogate", [frame(TEXT, b"\xed\xa0\x80")], GARBLED),
    ("6 overlong", [frame(TEXT, b"ok", is_last=False) + frame(MORE, b"\xc0\xaf")], GARBLED),
    ("6 ends in a character", [frame(TEXT, CHARACTERS[:-1])], GARBLED),
    *(
        (f"7 code {code}", [frame(CLOSE, closing(code, b"bye"))], answers((CLOSE, closing(code, b"bye"))))
        for code in (1000, 1001, 1003, 1011, 3000, 4999)
    ),
    ("7 reason of 123", [frame(CLOSE, closing(1000, b"*" * 123))], answers((CLOSE, closing(1000, b"*" * 123)))),
    ("7 reason of 124", [frame(CLOSE, closing(1000, b"*" * 124))], FAILED),
    ("7 words after the end", [END + frame(TEXT, b"late")], answers(ENDED)),
    ("7 half a code", [frame(CLOSE, b"\x03")], FAILED),
    *((f"7 code {code}", [frame(CLOSE, closing(code))], FAILED) for code in (999, 1005, 1006)),
    *(
        (f"9 pieces of {size}", [frame(BINARY, b"", is_last=False)
         + b"".join(frame(MORE, b"*" * size, is_last=False) for _ in range(2**22 // size)) + frame(MORE) + END],
         answers((BINARY, b"*" * 2**22), ENDED))
        for size in (2**22, 2**16, 2**10)
    ),
]  # fmt: skip


@pytest.mark.parametrize(("pieces", "expected"), [case[1:] for case in CASES], ids=[case[0] for case in CASES])
async def test_frames_pass_as_they_are(pieces: Sequence[bytes], expected: bytes | int) -> None:
    async with proxy_world() as world:
        await world.serve_by(echo)
        client = await open_socket(world)
        for piece in pieces:
            await client.send(piece)
        back = await client.rest()
        if isinstance(expected, int):
            assert back[:1] == frame(CLOSE, masked=False)[:1]
            assert back[2:4] == closing(expected)
        else:
            assert back == expected


async def test_compressed_frames_pass_when_negotiated() -> None:
    async with proxy_world() as world:
        await world.serve_by(echo)
        for size in (10, 100_000):
            client = await world.client()
            near = WSConnection(ConnectionType.CLIENT)
            await client.send(near.send(Request(host="a", target="/", extensions=[PerMessageDeflate()])))
            near.receive_data(await client.head())
            [accepted] = near.events()
            assert isinstance(accepted, AcceptConnection)
            assert [one.name for one in accepted.extensions] == ["permessage-deflate"]
            await client.send(near.send(TextMessage("*" * size)) + near.send(CloseConnection(1000)))
            back = await client.rest()
            assert len(back) < 20 + size // 50
            near.receive_data(back)
            said = "".join(event.data for event in near.events() if isinstance(event, TextMessage))
            assert said == "*" * size


async def test_sub_protocols_are_chosen_by_the_replica() -> None:
    async with proxy_world() as world:
        await world.serve_by(echo)
        for lines, chosen in (
            ((), None),
            ((b"Sec-WebSocket-Protocol: chat, superchat",), b"superchat"),
            ((b"Sec-WebSocket-Protocol: a", b"Sec-WebSocket-Protocol: b"), b"b"),
        ):
            client = await world.client()
            await client.send(OPENING % (b"", b"".join(line + b"\r\n" for line in lines)))
            head = (await client.head()).lower()
            found = [line.partition(b": ")[2] for line in head.split(b"\r\n") if line.startswith(b"sec-websocket-p")]
            assert found == ([] if chosen is None else [chosen])


async def test_connection_is_reusable_after_a_rejected_upgrade() -> None:
    async with proxy_world() as world:
        upstream = await world.serve_by(echo)
        client = await world.client()
        for _ in range(2):
            await client.send(OPENING % (b"no", b""))
            assert (await client.head()).startswith(b"HTTP/1.1 403 ")
            assert await client.until(b"0\r\n\r\n") == b"2\r\nno\r\n0\r\n\r\n"
        await client.send(OPENING % (b"", b"") + frame(TEXT, b"early") + END)
        assert (await client.head()).startswith(b"HTTP/1.1 101 ")
        assert await client.rest() == answers((TEXT, b"early"), ENDED)
        assert upstream.received.count(b"GET /no ") == 2
