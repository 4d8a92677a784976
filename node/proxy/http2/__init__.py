"""HTTP/2 (RFC 9113) support, implemented by translating each stream to and from HTTP/1.1.

A client that negotiates `h2` in the TLS handshake gets a `connection`. The h2 library validates frames, and each
`stream` is written as an HTTP/1.1 message to an internal socket pair, whose other end the proxy serves like any client.
Routing, queuing, retries, rejections and logging therefore exist only once. `header_translation` validates first, so
that no name, value, path or host can inject a line or a request.

Internal sockets are reused. They cost about as much as the request itself, so HTTP/2 is cheaper than a TLS connection
for each of a page's twenty files but more expensive than one HTTP/1.1 request.

Everything is bounded. A client may have `STREAMS_MAX` concurrent requests. Uploads wait in the stream's flow-control
window until the replica reads them (see `wide_windows`), and a slow reader applies backpressure to the replica.
Overhead frames (resets, pings, settings, priorities, empty data) are rate limited by `frame_limiter`, which prevents
rapid reset attacks (CVE-2023-44487).

Replicas that only speak HTTP/2, such as gRPC servers, use the reverse bridge (`upstream`): the proxy writes HTTP/1.1 to
an internal connection and frames come out. Both bridges forward trailers, which carry the gRPC status.

Not supported: server push, priorities, WebSockets over HTTP/2 (RFC 8441; browsers fall back to HTTP/1.1), request
trailers, and HTTP/2 to clients without TLS.
"""
