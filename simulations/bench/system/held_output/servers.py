"""Servers for a replica's outgoing calls. They run in this process, at the address of the cluster's client."""

import contextlib
import socket
import ssl
import tempfile
import threading

from tests.support.certificates import TestAuthority

RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


@contextlib.contextmanager
def https_server(cluster):
    """Yield the port, and the certificate of the CA."""
    authority = TestAuthority()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.NamedTemporaryFile() as chain:
        chain.write(authority.chain(cluster.client.address))
        chain.flush()
        context.load_cert_chain(chain.name)

    def respond(link):
        with context.wrap_socket(link, server_side=True) as secure:
            while secure.recv(4096):  # a request fits into one record
                secure.sendall(RESPONSE)

    with _serving(cluster, respond) as port:
        yield port, authority.pem.decode()


def upload_server(cluster):
    """Return a context that yields the port of a server, which responds with the number of bytes that it was sent."""

    def count(link):
        buffer = bytearray(2**20)
        total_bytes = 0
        while received_bytes := link.recv_into(buffer):
            total_bytes += received_bytes
        link.sendall(b"%d" % total_bytes)

    return _serving(cluster, count)


@contextlib.contextmanager
def _serving(cluster, serve):
    """Serve one connection after another during the block, and yield the port."""

    def accept(listener):
        while True:
            try:
                link, _ = listener.accept()
            except OSError:  # the block has ended
                return
            with link, contextlib.suppress(OSError):  # the caller reports it
                link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                serve(link)

    with cluster.client.tcp_socket() as listener:
        listener.bind((cluster.client.address, 0))
        listener.listen()
        threading.Thread(target=accept, args=(listener,), daemon=True).start()
        try:
            yield listener.getsockname()[1]
        finally:
            listener.shutdown(socket.SHUT_RDWR)
