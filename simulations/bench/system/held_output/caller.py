"""Runs inside a replica, calls a server outside the cluster, and prints the seconds that this has taken.

Its arguments are `call`, `call-again` or `upload`, the server's address and port, and the seconds or bytes to go on
for. The calls read the server's CA from standard input.
"""

import http.client
import socket
import ssl
import statistics
import sys
import time

TIMEOUT_S = 120
BLOCK_BYTES = 10**6


def median_call_s(address, port, seconds, *, keeps_connection):
    context = ssl.create_default_context(cadata=sys.stdin.read())
    connection = http.client.HTTPSConnection(address, port, timeout=TIMEOUT_S, context=context)
    times_s = []
    end_at = time.monotonic() + seconds
    while (began_at := time.monotonic()) < end_at:
        connection.request("GET", "/")
        response = connection.getresponse()
        response.read()
        assert response.status == 200, response.status
        times_s.append(time.monotonic() - began_at)
        if not keeps_connection:
            connection.close()
    return statistics.median(times_s)


def upload_s(address, port, size_bytes):
    block = bytes(BLOCK_BYTES)
    began_at = time.monotonic()
    with socket.create_connection((address, port), TIMEOUT_S) as link:
        for _ in range(size_bytes // BLOCK_BYTES):
            link.sendall(block)
        link.shutdown(socket.SHUT_WR)
        received_bytes = int(link.recv(100))
    assert received_bytes == size_bytes, f"the server has received {received_bytes} bytes"
    return time.monotonic() - began_at


def main(kind, address, port, amount):
    if kind == "upload":
        print(upload_s(address, int(port), int(amount)))
    else:
        print(median_call_s(address, int(port), float(amount), keeps_connection=kind == "call-again"))


if __name__ == "__main__":
    main(*sys.argv[1:])
