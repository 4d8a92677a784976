"""Debian's `docker-registry` on the loopback interface, with and without a password."""

import contextlib
import hashlib
import io
import json
import os
import secrets
import shutil
import socket
import subprocess
import tarfile
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.support.http_client import fetch
from tests.support.image_app import list_images
from tests.support.images import busybox_tar, docker
from tests.support.ports import free_port
from tests.support.waiting import until

_LABEL = "orca.test.registry"
USER, PASSWORD = "orca", "s3cret"
_HTPASSWD = "orca:$2y$04$k85CcnBW7o2YkF0atH/avODgGfhjwCIjgY8NsOYtkTeh9pIldNH8m\n"
"""The output of `htpasswd -nbBC 4` for these credentials."""

needs_registry = pytest.mark.skipif(
    shutil.which("docker-registry") is None, reason="docker-registry is missing (apt install docker-registry)"
)


@dataclass(frozen=True)
class Registries:
    """Two registries with the same images: `open` is anonymous, and `private` requires `USER` and `PASSWORD`."""

    open: str
    private: str

    def push(self, name: str, say: str, *, filler_bytes: int = 0) -> None:
        """Push an image `name` (with its tag) that responds with `say`, and remove it from the engine.

        `filler_bytes` of random data are added in a separate layer.
        """
        target = f"{self.open}/{name}"
        with tempfile.TemporaryDirectory(prefix="orca-push-") as made:
            context = Path(made)
            (context / "root.tar").write_bytes(busybox_tar())
            (context / "noise.tar").write_bytes(_noise(filler_bytes))
            script = f"mkdir -p /tmp/www && echo {say} > /tmp/www/index.html && exec httpd -f -p 8080 -h /tmp/www"
            (context / "Dockerfile").write_text(
                f"FROM scratch\nLABEL {_LABEL}={self.open}\nADD root.tar /\nADD noise.tar /noise/\n"
                f'ENV PATH=/bin\nCMD ["sh", "-c", "{script}"]\n'
            )
            # BuildKit's cache would keep the layers on the engine, and leave nothing to pull. The classic builder's
            # cache lookup reads every image, and fails if another test removes one meanwhile.
            build = ["docker", "build", "--quiet", "--no-cache", "--tag", target, str(context)]
            subprocess.run(build, env=os.environ | {"DOCKER_BUILDKIT": "0"}, check=True, timeout=120)
        docker("push", "-q", target)
        self.forget(name)

    def forget(self, name: str) -> None:
        """Remove the image from the engine under both its names."""
        for address in (self.open, self.private):
            subprocess.run(["docker", "rmi", "-f", f"{address}/{name}"], capture_output=True, check=False, timeout=60)

    def clean(self) -> None:
        """Remove the images of these registries from the engine, including untagged layers."""
        found = list_images("-aq", "--filter", f"label={_LABEL}={self.open}").split()
        if found:
            subprocess.run(["docker", "rmi", "-f", *found], capture_output=True, check=False, timeout=60)


def _noise(count: int) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        entry = tarfile.TarInfo("noise")
        entry.size = count
        tar.addfile(entry, io.BytesIO(secrets.token_bytes(count)))
    return buffer.getvalue()


@contextmanager
def running_registries() -> Iterator[Registries]:
    """Run both registries on one temporary store."""
    with tempfile.TemporaryDirectory(prefix="orca-registry-") as made, contextlib.ExitStack() as stack:
        directory = Path(made)
        (directory / "htpasswd").write_text(_HTPASSWD)
        login = f"auth:\n  htpasswd:\n    realm: orca\n    path: {directory}/htpasswd\n"
        ports = [stack.enter_context(_serving(directory, more)) for more in ("", login)]
        yield Registries(*(f"127.0.0.1:{port}" for port in ports))


@contextmanager
def self_signed_registry(directory: Path) -> Iterator[str]:
    """A registry that the engine trusts, because it is on loopback, and other clients do not."""
    key, certificate = directory / "key.pem", directory / "certificate.pem"
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=registry"]
    subprocess.run([*command, "-keyout", key, "-out", certificate], capture_output=True, check=True)
    with _serving(directory, f"  tls:\n    certificate: {certificate}\n    key: {key}\n") as port:
        yield f"127.0.0.1:{port}"


@contextmanager
def _serving(directory: Path, more: str) -> Iterator[int]:
    port = free_port()
    config = directory / f"{port}.yml"
    config.write_text(
        f"version: 0.1\nlog:\n  level: error\nstorage:\n  filesystem:\n    rootdirectory: {directory}/images\n"
        f"http:\n  addr: 127.0.0.1:{port}\n{more}"
    )
    with (directory / f"{port}.log").open("ab") as log:
        environ = {key: value for key, value in os.environ.items() if not key.startswith("REGISTRY_")}
        process = subprocess.Popen(["docker-registry", "serve", str(config)], stdout=log, stderr=log, env=environ)

    def responses() -> bool:
        assert process.poll() is None, (directory / f"{port}.log").read_text()[-2000:]
        try:
            return fetch(port, "GET", "/v2/", timeout_s=2).status in {200, 400, 401}
        except OSError:
            return False

    try:
        until(responses, "the registry responds")
        yield port
    finally:
        process.terminate()
        process.wait(10)


class _PlainHandler(BaseHTTPRequestHandler):
    def handle(self) -> None:
        if self.connection.recv(1, socket.MSG_PEEK) == b"\x16":  # clients try TLS first
            self.connection.recv(65536)
            self.wfile.write(b"HTTP/1.0 400 Bad Request\r\n\r\n")
        else:
            super().handle()

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the name in the base class
        pass


@contextmanager
def unusable_registry() -> Iterator[str]:
    """A mock in which `limited` is rate-limited and every other repository has an image only for s390x."""
    index_type = "application/vnd.docker.distribution.manifest.list.v2+json"
    entry = {
        "mediaType": "application/vnd.docker.distribution.manifest.v2+json",
        "digest": f"sha256:{'0' * 64}",
        "size": 1,
        "platform": {"os": "linux", "architecture": "s390x"},
    }
    index = {"schemaVersion": 2, "mediaType": index_type, "manifests": [entry]}
    limit = {"errors": [{"code": "TOOMANYREQUESTS", "message": "You have reached your pull rate limit."}]}

    class Handler(_PlainHandler):
        def do_GET(self) -> None:
            is_limited = "/limited/" in self.path
            body = json.dumps(limit if is_limited else index).encode()
            self.send_response(429 if is_limited else 200)
            self.send_header("content-type", "application/json" if is_limited else index_type)
            self.send_header("content-length", str(len(body)))
            self.send_header("docker-content-digest", f"sha256:{hashlib.sha256(body).hexdigest()}")
            self.end_headers()
            if self.command == "GET":
                self.wfile.write(body)

        do_HEAD = do_GET  # noqa: N815 - the containerd store resolves tags with HEAD

    with _listening(Handler) as address:
        yield address


@dataclass
class WatchedRegistry:
    """A front for reading from a registry. It lists the `requests`, and rejects them while it `is_limited`."""

    address: str = ""
    requests: list[tuple[str, str]] = field(default_factory=list)
    is_limited: bool = False
    admits_only_docker: bool = False


@contextmanager
def watched_registry(registry: str) -> Iterator[WatchedRegistry]:
    """Run a front for `registry`."""
    watched = WatchedRegistry()

    class Handler(_PlainHandler):
        def do_GET(self) -> None:
            watched.requests.append((self.command, self.path))
            if watched.is_limited:
                self.send_error(429)
                return
            if watched.admits_only_docker and "python" in self.headers["user-agent"]:
                self.send_error(403)
                return
            with contextlib.closing(HTTPConnection(registry, timeout=30)) as connection:
                accepted = ", ".join(self.headers.get_all("accept", []))
                connection.request(self.command, self.path, headers={"accept": accepted})
                response = connection.getresponse()
                self.send_response_only(response.status)
                for name, value in response.getheaders():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(response.read())

        do_HEAD = do_GET  # noqa: N815 - the name that the base class looks for

    with _listening(Handler) as watched.address:
        yield watched


@contextmanager
def _listening(handler: type[BaseHTTPRequestHandler]) -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()
