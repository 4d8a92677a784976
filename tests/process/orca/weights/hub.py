"""A model hub on loopback with a few files, for the real client: `HF_ENDPOINT` names it."""

import json
import re
import threading
from collections.abc import Mapping
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

COMMIT = "c0ffee" + 34 * "0"


@contextmanager
def running_hub(repositories: Mapping[str, Mapping[str, bytes]], on_file=lambda _start, content: content):
    """Yield its address. Each repository has one commit, `COMMIT`, which is also `main`.

    `on_file` gets the first byte that a client asks for and the rest of the file, and returns what is sent.
    """

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_HEAD(self) -> None:
            self.do_GET()

        def do_GET(self) -> None:
            path = self.path.partition("?")[0]
            found = re.fullmatch(r"/(?:api/models/)?(\w+/[\w.-]+)/(revision|tree|resolve)/(\w+)/?(.*)", path)
            files = repositories.get(found[1]) if found else None
            if found is None or files is None or found[3] not in ("main", COMMIT):
                code = "RepoNotFound" if files is None else "RevisionNotFound"
                self._answer(404, b"{}", {"x-error-code": code})
            elif found[2] == "resolve":
                self._send_file(files[found[4]])
            elif found[2] == "tree":
                listed = [
                    {"type": "file", "path": name, "size": len(one), "oid": 40 * "1"} for name, one in files.items()
                ]
                self._answer(200, json.dumps(listed).encode(), {})
            else:
                self._answer(200, json.dumps({"id": found[1], "sha": COMMIT, "siblings": []}).encode(), {})

        def _send_file(self, content: bytes) -> None:
            start = int(self.headers.get("range", "bytes=0-").removeprefix("bytes=").partition("-")[0])
            self.send_response(206 if start else 200)
            self.send_header("content-length", str(len(content) - start))
            self.send_header("content-range", f"bytes {start}-{len(content) - 1}/{len(content)}")
            self.end_headers()
            self.wfile.write(on_file(start, content[start:]))

        def _answer(self, status: int, content: bytes, headers: dict[str, str]) -> None:
            self.send_response(status)
            for name, value in {**headers, "content-length": str(len(content))}.items():
                self.send_header(name, value)
            self.end_headers()
            if self.command == "GET":
                self.wfile.write(content)

        def log_message(self, format: str, *args: object) -> None:  # noqa: A002
            """Nobody reads it."""

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        yield f"http://127.0.0.1:{server.server_port}"
    finally:
        server.shutdown()
        server.server_close()
