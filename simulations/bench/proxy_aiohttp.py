"""A typical aiohttp reverse proxy, used as a baseline. It does not forward upgrades.

Usage: `python -m simulations.bench.proxy_aiohttp UPSTREAM_PORT PORT TLS_PORT CHAIN`.
"""

import asyncio
import ssl
import sys
from typing import Any, Final

from aiohttp import ClientSession, DummyCookieJar, TCPConnector, web

HOST: Final = "127.0.0.1"
_HOP_BY_HOP: Final = frozenset({"connection", "keep-alive", "transfer-encoding", "te", "upgrade"})


def _forwarded_headers(headers: Any) -> list[tuple[str, str]]:
    return [(name, value) for name, value in headers.items() if name.lower() not in _HOP_BY_HOP]


async def _serve(upstream: int, port: int, tls_port: int, chain: str) -> None:
    session = ClientSession(connector=TCPConnector(limit=0), cookie_jar=DummyCookieJar(), auto_decompress=False)

    async def carry(request: Any) -> Any:
        url, body = f"http://{HOST}:{upstream}{request.raw_path}", request.content if request.body_exists else None
        headers = [*_forwarded_headers(request.headers), ("X-Forwarded-For", request.remote)]
        async with session.request(request.method, url, headers=headers, data=body, allow_redirects=False) as answer:
            response = web.StreamResponse(status=answer.status, headers=_forwarded_headers(answer.headers))
            await response.prepare(request)
            async for piece in answer.content.iter_any():
                await response.write(piece)
            return response

    runner = web.ServerRunner(web.Server(carry, access_log=None))
    await runner.setup()
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(chain)
    await web.TCPSite(runner, HOST, tls_port, ssl_context=context, backlog=4096).start()
    await web.TCPSite(runner, HOST, port, backlog=4096).start()
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(_serve(int(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]), sys.argv[4]))
