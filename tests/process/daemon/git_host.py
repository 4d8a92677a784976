"""A local git server that serves a directory of repositories with `git http-backend`, and LFS objects."""

import contextlib
import hashlib
import json
import os
import subprocess
from base64 import b64encode
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread


class GitHost(ThreadingHTTPServer):
    """An empty `password` allows anonymous access. `fetched` counts the fetches. `before_fetch` is called once.

    `redirects` maps the start of a path to a URL. The LFS API sends clients to the host `objects_at`.
    `refusals` has the status and the headers with which a path that contains the key is refused once.
    """

    root: Path
    password = ""
    fetched = 0
    before_fetch = None
    has_protocol_2 = True
    objects_at = None
    redirect_status = 307
    redirects: dict[str, str]
    refusals: dict[str, tuple[int, dict[str, str]]]
    authorizations: list[str | None]

    def store(self, content: bytes) -> str:
        """Store an LFS object and return its pointer."""
        oid = hashlib.sha256(content).hexdigest()
        (self.root / "lfs-objects").mkdir(exist_ok=True)
        (self.root / "lfs-objects" / oid).write_bytes(content)
        return f"version https://git-lfs.github.com/spec/v1\noid sha256:{oid}\nsize {len(content)}\n"

    def address(self, name: str) -> str:
        return f"http://{self.server_address[0]}:{self.server_address[1]}/{name}"


class _Handler(BaseHTTPRequestHandler):
    server: GitHost

    def log_message(self, *_: object) -> None:
        """Log nothing."""

    def do_GET(self) -> None:
        self._serve(b"")

    def do_POST(self) -> None:
        self._serve(self.rfile.read(int(self.headers.get("content-length", 0))))

    def _serve(self, body: bytes) -> None:
        self.server.authorizations.append(self.headers.get("authorization"))
        expected = "Basic " + b64encode(f"oauth2:{self.server.password}".encode()).decode()
        moved = next((start for start in self.server.redirects if self.path.startswith(start)), None)
        if self.server.password and self.headers.get("authorization") != expected:
            self._respond(401, {"www-authenticate": "Basic"})
        elif refused := next((part for part in self.server.refusals if part in self.path), None):
            self._respond(*self.server.refusals.pop(refused))
        elif moved is not None:
            self._respond(
                self.server.redirect_status,
                {"location": self.server.redirects[moved] + self.path.removeprefix(moved)},
                b"moved",
            )
        elif self.path.endswith("/info/lfs/objects/batch"):
            offers = [self._offer(wanted) for wanted in json.loads(body)["objects"]]
            fields = {"content-type": "application/vnd.git-lfs+json"}
            self._respond(200, fields, json.dumps({"objects": offers}).encode())
        elif self.path.startswith("/lfs-objects/"):
            self._respond(200, {}, (self.server.root / self.path[1:]).read_bytes())
        else:
            self._serve_git(body)

    def _offer(self, wanted: dict) -> dict:
        path = f"lfs-objects/{wanted['oid']}"
        if not (self.server.root / path).exists():
            return {**wanted, "error": {"code": 404, "message": "no such object"}}
        return {**wanted, "actions": {"download": {"href": (self.server.objects_at or self.server).address(path)}}}

    def _serve_git(self, body: bytes) -> None:
        if (call := self.server.before_fetch) is not None:
            self.server.before_fetch = None
            call()
        self.server.fetched += self.command == "POST"
        path, _, query = self.path.partition("?")
        environ = {
            "PATH": os.environ["PATH"],
            "GIT_PROJECT_ROOT": str(self.server.root),
            "GIT_HTTP_EXPORT_ALL": "1",
            "PATH_INFO": path,
            "QUERY_STRING": query,
            "REQUEST_METHOD": self.command,
            "CONTENT_TYPE": self.headers.get("content-type", ""),
            "HTTP_CONTENT_ENCODING": self.headers.get("content-encoding", ""),
            "GIT_PROTOCOL": self.headers.get("git-protocol", "") if self.server.has_protocol_2 else "",
        }
        done = subprocess.run(["git", "http-backend"], input=body, env=environ, stdout=subprocess.PIPE, check=False)
        head, _, content = done.stdout.partition(b"\r\n\r\n")
        fields = dict(line.split(": ", 1) for line in head.decode().splitlines())
        self._respond(int(fields.pop("Status", "200").split()[0]), fields, content)

    def _respond(self, status: int, fields: dict[str, str], content: bytes = b"") -> None:
        self.send_response(status)
        for name, value in fields.items():
            self.send_header(name, value)
        self.send_header("content-length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)


@contextlib.contextmanager
def git_host(root: Path, address: str = "127.0.0.1") -> Iterator[GitHost]:
    """Serve the repositories below `root`."""
    with GitHost((address, 0), _Handler) as host:
        host.root = root
        host.redirects = {}
        host.refusals = {}
        host.authorizations = []
        thread = Thread(target=host.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield host
        finally:
            host.shutdown()
            thread.join()
