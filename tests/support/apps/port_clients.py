"""What clients do to a `port_server`. Each behaviour gets a function that connects, and returns what it has seen."""

import contextlib
import hashlib
import random
import socket
import struct
from concurrent.futures import ThreadPoolExecutor

from tests.support.apps.port_server import GREETING, content
from tests.support.waiting import pause

LARGE = 12_000_000


def receive(link, size):
    received = b""
    while len(received) < size and (piece := link.recv(size - len(received))):
        received += piece
    return received


def begin(connect, command):
    """The server speaks first."""
    link = connect()
    assert receive(link, len(GREETING)) == GREETING
    link.sendall(f"{command}\n".encode())
    return link


def rest_of(link):
    """Return what is still to come, or its size and digest if that is long, and how the connection has ended."""
    received, ending = bytearray(), "closed"
    with link:
        try:
            while piece := link.recv(2**20):
                received += piece
        except ConnectionResetError:
            ending = "reset"
    return bytes(received) if len(received) < 64 else (len(received), hashlib.sha256(received).hexdigest()), ending


def own_address(connect):
    return rest_of(begin(connect, "address"))


def download(connect):
    return rest_of(begin(connect, f"send {LARGE}"))


def download_after_a_half_close_and_a_pause(connect):
    link = begin(connect, f"send {LARGE}")
    link.shutdown(socket.SHUT_WR)
    pause(0.5)
    return rest_of(link)


def upload_with_a_reply_after_its_end(connect):
    link = begin(connect, "digest")
    link.sendall(content(LARGE))
    link.shutdown(socket.SHUT_WR)
    return rest_of(link)


def both_directions_at_once(connect):
    link = begin(connect, "echo")
    with ThreadPoolExecutor(1) as pool:
        echoed = pool.submit(rest_of, link)
        link.sendall(content(LARGE // 4))
        link.shutdown(socket.SHUT_WR)
        return echoed.result()


def close_without_a_reply(connect):
    return rest_of(begin(connect, "send 0"))


def reset_after_a_reply(connect):
    return [rest_of(begin(connect, f"send_and_reset {size}")) for size in (0, 10, 50_000)]


def refusal_of_an_unread_upload(connect):
    link = begin(connect, "refuse_upload")
    with contextlib.suppress(ConnectionError):
        while True:
            link.sendall(bytes(65536))
    return rest_of(link)[0]


def urgent_byte(connect):
    link = begin(connect, "urgent")
    link.sendall(b"before")
    link.send(b"!", socket.MSG_OOB)
    link.sendall(b"after")
    link.shutdown(socket.SHUT_WR)
    return rest_of(link)


def upload_after_the_server_has_half_closed(connect):
    key = random.getrandbits(32)
    with begin(connect, f"record {key} 1") as link:
        first = receive(link, 100)
        link.sendall(content(100_000))
    return first, rest_of(begin(connect, f"report {key}"))


def reset_after_a_request(connect):
    key = random.getrandbits(32)
    with begin(connect, f"record {key} 0") as link:
        receive(link, 2)
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        link.sendall(b"last words")
        link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    return rest_of(begin(connect, f"report {key}"))


def many_at_once(connect):
    with ThreadPoolExecutor(40) as pool:
        return list(pool.map(lambda size: rest_of(begin(connect, f"send {size}")), range(0, 40_000, 1000)))


BEHAVIOURS = (
    own_address,
    download,
    download_after_a_half_close_and_a_pause,
    upload_with_a_reply_after_its_end,
    both_directions_at_once,
    close_without_a_reply,
    reset_after_a_reply,
    refusal_of_an_unread_upload,
    urgent_byte,
    upload_after_the_server_has_half_closed,
    reset_after_a_request,
    many_at_once,
)


def observe(connect):
    """Return what each behaviour sees, by its name."""
    with ThreadPoolExecutor(4) as pool:
        seen = pool.map(lambda behaviour: behaviour(connect), BEHAVIOURS)
        return {behaviour.__name__: result for behaviour, result in zip(BEHAVIOURS, seen, strict=True)}
