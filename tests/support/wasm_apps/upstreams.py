"""Servers on loopback for the apps to call."""

import contextlib
import datetime
import http.server
import ipaddress
import json
import socketserver
import ssl
import threading

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec


class Handler(http.server.BaseHTTPRequestHandler):
    """Describes each request in a chunked response with a trailer. `/hang` waits for the server's `release`."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.server.paths.append(self.path)
        if self.path == "/hang":
            self.server.release.wait()
            self.close_connection = True
            return
        body, trailers = self.read_body()
        facts = {"method": self.command, "path": self.path, "body": body.decode(), "trailers": trailers}
        text = json.dumps({**facts, "authorization": self.headers["authorization"]}).encode()
        self.send_response(200)
        self.send_header("transfer-encoding", "chunked")
        self.end_headers()
        self.wfile.write(b"%x\r\n%b\r\n0\r\nx-checksum: 42\r\n\r\n" % (len(text), text))

    do_POST = do_GET  # noqa: N815

    def read_body(self):
        if self.headers["transfer-encoding"] != "chunked":
            return self.rfile.read(int(self.headers["content-length"] or 0)), []
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size + 2)[:-2]
        return body, [line.decode().strip() for line in iter(self.rfile.readline, b"\r\n")]

    def log_message(self, *_arguments):
        pass


class HttpServer(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, certificate=None, host="127.0.0.1"):
        super().__init__((host, 0), Handler)
        self.paths, self.release = [], threading.Event()
        if certificate is not None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate)
            self.socket = context.wrap_socket(self.socket, server_side=True)


class UdpServer(socketserver.UDPServer):
    """Returns each datagram in upper case."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), None)

    def finish_request(self, request, client_address):
        request[1].sendto(request[0].upper(), client_address)


@contextlib.contextmanager
def serving(server):
    with server:
        server.port = server.server_address[1]
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def write_certificate(path):
    """Write a self-signed certificate for 127.0.0.1, followed by its key."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.UTC)
    name, day = x509.Name.from_rfc4514_string(f"CN={path.stem}"), datetime.timedelta(days=1)
    builder = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number(), now - day, now + day)
    names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
    certificate = builder.add_extension(names, critical=False).sign(key, hashes.SHA256())
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    path.write_bytes(certificate.public_bytes(pem) + private)
    return path
