"""Time a browser's upload across a distant link, through Orca's proxy and Caddy: `python -m simulations.bench upload`.

curl sends 30 MB over HTTP/2. A relay delays each direction by 50 ms at any rate, so only flow control limits it.
"""

import math
import os
import shutil
import statistics
import subprocess
from contextlib import suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Final

import trio

from simulations.bench.proxy_launchers import OURS, prepared_folder, running_proxy
from simulations.bench.proxy_process import DOMAIN, HOST
from simulations.bench.report import Measurement, print_progress, show

UPLOAD_BYTES: Final = 30 * 10**6
DELAY_S: Final = 0.05
ROUNDS: Final = 3


class _App(BaseHTTPRequestHandler):
    """Responds once it has the whole body."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        self.wfile.write(b"HTTP/1.1 204 No Content\r\n\r\n")


async def _carry(source: trio.SocketStream, target: trio.SocketStream) -> None:
    sender, receiver = trio.open_memory_channel[tuple[float, bytes]](math.inf)

    async def deliver() -> None:
        with suppress(trio.BrokenResourceError):
            async for due_at, piece in receiver:
                await trio.sleep_until(due_at)
                await target.send_all(piece)
            await target.send_eof()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(deliver)
        with sender, suppress(trio.BrokenResourceError):
            while piece := await source.receive_some(2**20):
                sender.send_nowait((trio.current_time() + DELAY_S, piece))


async def _relay(port: int, client: trio.SocketStream) -> None:
    async with await trio.open_tcp_stream(HOST, port) as proxy, trio.open_nursery() as nursery:
        nursery.start_soon(_carry, client, proxy)
        nursery.start_soon(_carry, proxy, client)


async def _upload_s(port: int, file: Path) -> float:
    async with trio.open_nursery() as nursery:
        (listener,) = await nursery.start(partial(trio.serve_tcp, partial(_relay, port), 0, host=HOST))
        relay_port = listener.socket.getsockname()[1]
        command = [
            *("curl", "--silent", "--show-error", "--fail", "--insecure", "--http2", "--noproxy", "*"),
            *("--connect-to", f"{DOMAIN}:{port}:{HOST}:{relay_port}", "--header", "Expect:"),
            *("--data-binary", f"@{file}", "--write-out", "%{http_version} %{time_total}", f"https://{DOMAIN}:{port}/"),
        ]
        done = await trio.run_process(command, capture_stdout=True, stdin=subprocess.DEVNULL)
        nursery.cancel_scope.cancel()
    version, seconds = done.stdout.split()
    assert version == b"2", "curl has used HTTP/2"
    return float(seconds)


def main() -> list[Measurement]:
    """Upload through both proxies in turn."""
    if not (shutil.which("caddy") and shutil.which("curl")):
        print_progress("upload: skipped: it needs caddy and curl")
        return []

    times = {}
    with prepared_folder() as folder, ThreadingHTTPServer((HOST, 0), _App) as app:
        Thread(target=app.serve_forever, daemon=True).start()
        file = folder / "upload"
        file.write_bytes(os.urandom(UPLOAD_BYTES))
        for name in (OURS, "caddy"):
            with running_proxy(name, folder, app.server_port) as proxy:
                times[name] = statistics.median(trio.run(_upload_s, proxy.tls_port, file) for _ in range(ROUNDS))
        app.shutdown()

    what = "30 MB over HTTP/2, with a round trip of 100 ms"
    result, limit = times[OURS], times["caddy"]
    return [
        Measurement(bench="upload", what=what, unit="s", result=result, limit=limit, limit_name="(caddy)", goal=1.0)
    ]


if __name__ == "__main__":
    show(main())
