"""HTTP/1.1 client and server on trio streams. h11 and httpcore do the protocol; this adds limits and timeouts.

The server (`serve_http`) runs one task per connection. It reads the request head, calls the handler and writes its
`Response`, `StreamResponse` or `Upgrade`. Every wait has a timeout (`HttpLimits`): idle connections are closed, slow
requests get 408, and clients that stop reading are dropped. Oversized heads get 431 and oversized bodies 413; the
handler sets the body limit. A handler's exception becomes a response through `on_error`, and a client's errors close
only its own connection.

The protocol and its limits are in `ServerConnection`. Wasm services use that directly, because their guests get each
request as it came, and write the response while they read its body.

A client disconnect does not cancel a handler, so a change that has started always finishes. It does end a
`StreamResponse` immediately, even an idle one, so half-closed clients cannot receive streams. Disconnect detection
starts once the request body has been read, so a streaming handler must read it. Up to 64 KiB of pipelined requests are
buffered during a stream.

The client (`HttpClient`) keeps a few idle connections, each an `HttpConnection`. Their exceptions tell the caller
whether a retry is safe: OSError if it could not connect (nothing was sent), `trio.BrokenResourceError` if the
connection broke after the request started, `trio.TooSlowError` on timeout, and `PeerProtocolError` for an invalid or
oversized response. httpcore limits a response head to 100 KiB.

Deliberately unsupported: TLS (the mesh and the proxy have their own), compression, ranges, cookies, redirects and the
`Date` header.
"""

from orca.http.client import HttpClient, HttpReply
from orca.http.connection import CutOffError, HttpConnection, HttpStream
from orca.http.connectors_and_listeners import Connect, listen_unix, tcp_connector, unix_connector
from orca.http.messages import (
    Headers,
    HttpLimits,
    Reply,
    Request,
    Response,
    StreamResponse,
    Upgrade,
    error_response,
)
from orca.http.server import serve_http

__all__ = [
    "Connect",
    "CutOffError",
    "Headers",
    "HttpClient",
    "HttpConnection",
    "HttpLimits",
    "HttpReply",
    "HttpStream",
    "Reply",
    "Request",
    "Response",
    "StreamResponse",
    "Upgrade",
    "error_response",
    "listen_unix",
    "serve_http",
    "tcp_connector",
    "unix_connector",
]
