"""Trace API requests."""

from collections.abc import Awaitable, Callable

import trio

from node.core.monitoring.trace_spans import Attributes, Tracer
from orca.errors import OrcaError
from orca.http import Reply, Request, Response, StreamResponse


async def trace_request(
    tracer: Tracer, request: Request, route: str, is_write: bool, answer: Callable[[], Awaitable[Reply]]
) -> Reply:
    """Run `answer` in a span. Writes are always traced; reads are sampled like proxy requests."""
    span = tracer.begin((request.header("traceparent") or "").encode("latin-1", "replace"), is_wanted=is_write)
    if span is None:
        return await answer()
    began, status = trio.current_time(), 500
    try:
        reply = await answer()
        status = reply.status if isinstance(reply, Response | StreamResponse) else 101
        return reply
    except OrcaError as error:
        status = error.http_status
        raise
    finally:
        attributes: Attributes = {
            "http.request.method": request.method[:20],
            "http.response.status_code": status,
            "http.route": route,
            "url.path": request.path[:200],
        }
        name, seconds = f"{request.method[:20]} {route}", trio.current_time() - began
        tracer.end(span, name, attributes, seconds=seconds, is_error=status >= 500)
