"""Token authentication, which hosted registries use, and responses that must not be trusted."""

import hashlib
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from node.workloads.images.registry_manifest_client import fetch_pin
from orca.errors import ForbiddenError, ImageNotFoundError, NotAvailableError
from orca.model.image_reference import parse_reference
from orca.model.registry_credentials import RegistryCredentials


def sha256(content):
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


CONFIG = json.dumps({"rootfs": {"diff_ids": []}, "config": {"Volumes": {"data/": {}}}}).encode()
MANIFEST = json.dumps({"config": {"digest": sha256(CONFIG)}}).encode()
DOCUMENTS = {"1": MANIFEST, "html": b"<html>", sha256(CONFIG): CONFIG, sha256(b"other"): MANIFEST}
LOGIN = RegistryCredentials(username="u", password="p")


class Registry(BaseHTTPRequestHandler):
    def handle(self):
        if self.rfile.peek(1).startswith(b"\x16"):  # a TLS handshake
            self.wfile.write(b"HTTP/1.0 400 Bad Request\r\n\r\n")
        else:
            super().handle()

    def do_GET(self):
        if self.path == "/token?service=test&scope=pull":
            self.respond(200 if self.headers["authorization"] == "Basic dTpw" else 401, b'{"token": "t"}')
        elif self.headers["authorization"] != "Bearer t":
            self.respond(401, b"")
        else:
            body = DOCUMENTS.get(self.path.rpartition("/")[2], b"")
            self.respond(200 if body else 404, body)

    def do_POST(self):
        form = self.rfile.read(int(self.headers["content-length"]))
        self.respond(200 if b"refresh_token=r&" in form else 401, b'{"access_token": "t"}')

    def respond(self, status, body):
        self.send_response_only(status)
        realm = f"http://{self.headers['host']}/token"
        self.send_header("www-authenticate", f'Bearer realm="{realm}",service="test",scope="pull"')
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture(scope="module")
def repository():
    with ThreadingHTTPServer(("127.0.0.1", 0), Registry) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"127.0.0.1:{server.server_port}/web"
        server.shutdown()


@pytest.mark.parametrize("login", [LOGIN, RegistryCredentials(identity_token="r")])
async def test_credentials_are_exchanged_for_a_token(repository, login):
    pin = await fetch_pin(parse_reference(f"{repository}:1"), login, "linux/amd64")
    assert (pin.digest, pin.volumes) == (sha256(MANIFEST), ("/data",))


@pytest.mark.parametrize(
    ("version", "login", "error"),
    [
        (":1", None, ForbiddenError),
        (":2", LOGIN, ImageNotFoundError),
        ("/../web:1", LOGIN, ImageNotFoundError),
        (":html", LOGIN, NotAvailableError),
        (f"@{sha256(b'other')}", LOGIN, NotAvailableError),
    ],
)
async def test_failure_kinds_are_distinguished(repository, version, login, error):
    with pytest.raises(error):
        await fetch_pin(parse_reference(repository + version), login, "linux/amd64")
