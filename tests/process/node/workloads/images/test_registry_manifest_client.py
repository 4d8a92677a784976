"""Token authentication, which hosted registries use, and responses that must not be trusted."""

import hashlib
import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote

import pytest

from node.workloads.images.registry_manifest_client import fetch_pin
from orca.errors import ForbiddenError, ImageNotFoundError, NotAvailableError
from orca.model.images.references import parse_reference
from orca.model.images.registry_credentials import RegistryCredentials


def sha256(content):
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


BEARER = 'Bearer realm="{}",service="test"'
VERSION = {"org.opencontainers.image.version": "1.2"}
CONFIG = json.dumps({"rootfs": {"diff_ids": []}, "config": {"Volumes": {"data/": {}}}}).encode()
MANIFEST = json.dumps({"config": {"digest": sha256(CONFIG)}, "annotations": VERSION}).encode()
DOCUMENTS = {"1": MANIFEST, "html": b"<html>", sha256(CONFIG): CONFIG, sha256(b"other"): MANIFEST}
LOGIN = RegistryCredentials(username="u", password="p")


class Registry(BaseHTTPRequestHandler):
    def handle(self):
        if self.rfile.peek(1).startswith(b"\x16"):  # a TLS handshake
            self.wfile.write(b"HTTP/1.0 400 Bad Request\r\n\r\n")
        else:
            super().handle()

    def do_GET(self):
        self.server.authorizations.append(self.headers["authorization"])
        if self.server.moved_to:
            self.respond(307, b"")
        elif self.path.startswith("/token?"):
            is_allowed = self.server.is_public or self.headers["authorization"] == "Basic dTpw"
            is_complete = "service=test" in self.path and "scope=repository:web:pull" in unquote(self.path)
            self.respond(200 if is_allowed and is_complete else 401, b'{"token": "t"}')
        elif self.headers["authorization"] != "Bearer t":
            self.respond(401, b"")
        else:
            body = DOCUMENTS.get(self.path.rpartition("/")[2], b"")
            self.respond(200 if body else 404, body)

    def do_POST(self):
        form = self.rfile.read(int(self.headers["content-length"]))
        self.server.authorizations.append(form)
        self.respond(200 if b"refresh_token=r&" in form else 401, b'{"access_token": "t"}')

    def respond(self, status, body):
        self.send_response_only(status)
        realm = f"http://{self.headers['host']}/token"
        for challenge in self.server.challenges:
            self.send_header("www-authenticate", challenge.format(realm))
        self.send_header("location", f"http://{self.server.moved_to}{self.path}")
        self.end_headers()
        self.wfile.write(body)


@contextmanager
def running(challenges=(BEARER + ',scope="pull"',), *, is_public=False, moved_to=""):
    with ThreadingHTTPServer(("127.0.0.1", 0), Registry) as server:
        server.address = f"127.0.0.1:{server.server_port}"
        server.challenges = challenges
        server.is_public = is_public
        server.moved_to = moved_to
        server.authorizations = []
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.shutdown()


@pytest.fixture(scope="module")
def repository():
    with running() as server:
        yield f"{server.address}/web"


@pytest.mark.parametrize(
    "challenges",
    [
        [BEARER],
        [BEARER + ',scope="*",Basic realm="http://127.0.0.1:1/v2",service="other"'],
        ['Basic realm="Bearer, please"', BEARER],
        ['bearer Service=test, Realm="{}"'],
    ],
)
async def test_token_is_fetched_however_the_registry_asks_for_it(challenges):
    with running(challenges) as server:
        pin = await fetch_pin(parse_reference(f"{server.address}/web:1"), LOGIN, "linux/amd64")
    assert (pin.digest, pin.version) == (sha256(MANIFEST), "1.2")


@pytest.mark.parametrize("login", [LOGIN, RegistryCredentials(identity_token="r")])
async def test_redirect_to_another_registry_is_followed_without_the_login(login):
    with running(is_public=True) as target, running(moved_to=target.address) as front:
        pin = await fetch_pin(parse_reference(f"{front.address}/web:1"), login, "linux/amd64")
    assert pin.digest == sha256(MANIFEST)
    assert set(target.authorizations) == {None, "Bearer t"}
    assert set(front.authorizations) == {None}


async def test_password_is_not_sent_for_an_unknown_scheme():
    with running(["Negotiate"]) as server, pytest.raises(ForbiddenError):
        await fetch_pin(parse_reference(f"{server.address}/web:1"), LOGIN, "linux/amd64")
    assert set(server.authorizations) == {None}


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
