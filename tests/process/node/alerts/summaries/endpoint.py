"""A local OpenAI-compatible endpoint with configurable failures."""

import contextlib
import json
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

HANG = "hang"


class Endpoint:
    """`says` is what its model writes, `HANG`, or bytes that are the whole body; `asked` has what it was sent.

    It streams text if it is asked to, and bytes that start with `data:`. A function gets the last message.
    """

    def __init__(self) -> None:
        self.says: str | bytes | Callable[[str], str] = ""
        self.status = 200
        self.rejects: dict[str, Any] = {}
        """The body of the 400 response to a request that contains the key as a JSON string."""
        self.asked: list[dict[str, Any]] = []
        self.keys: list[str | None] = []
        self._closing = threading.Event()
        endpoint = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                assert self.path == "/v1/chat/completions"
                endpoint.asked.append(json.loads(self.rfile.read(int(self.headers["content-length"]))))
                endpoint.keys.append(self.headers["authorization"])
                if endpoint.says == HANG:
                    endpoint._closing.wait()
                    return
                body, status = endpoint.says, endpoint.status
                if callable(body):
                    body = body(endpoint.asked[-1]["messages"][-1]["content"])
                sent = {key: one for key, one in endpoint.asked[-1].items() if one is not False}
                for name, error in endpoint.rejects.items():
                    if f'"{name}"' in json.dumps(sent):
                        body, status = json.dumps(error).encode(), 400
                if isinstance(body, str) and endpoint.asked[-1]["stream"]:
                    deltas = ({"role": "assistant"}, *({"content": one} for one in body))
                    chunks = [json.dumps({"choices": [{"delta": one, "finish_reason": None}]}) for one in deltas]
                    body = "".join(f"data: {one}\n\n" for one in ('{"choices": []}', *chunks, "[DONE]")).encode()
                elif isinstance(body, str):
                    choice = {"index": 0, "finish_reason": "stop", "message": {"role": "assistant", "content": body}}
                    body = json.dumps({"id": "1", "object": "chat.completion", "choices": [choice]}).encode()
                self.send_response(status)
                if body.startswith(b"data:"):
                    self.send_header("content-type", "text/event-stream")
                self.send_header("content-length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 - the base class has it so
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self._server.server_port}/v1"

    def run(self) -> None:
        self._server.serve_forever(poll_interval=0.05)

    def close(self) -> None:
        self._closing.set()
        self._server.shutdown()
        self._server.server_close()


@contextlib.contextmanager
def answering() -> Iterator[Endpoint]:
    endpoint = Endpoint()
    thread = threading.Thread(target=endpoint.run)
    thread.start()
    try:
        yield endpoint
    finally:
        endpoint.close()
        thread.join()
