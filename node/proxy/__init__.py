"""The ingress proxy: routes HTTP, TLS, TCP and UDP traffic from clients to ready replicas.

Routing. Every node serves every domain. The `RouteTable` (`route_table`) is immutable and replaced atomically. A
request reads it once per attempt, so it never sees a partial update, and it completes even if its target is removed.
`balancer` picks a target, preferring nearby ones and skipping those that `outlier_detection` has ejected.
`in_flight_tracking` counts in-flight requests per allocation.

Fast path. Connections start in `fast_path`, which runs on callbacks from `epoll_reactor`, an edge-triggered epoll
served by one trio task. `fast_parser` reads a plain head in one pass, and `fast_path_upstream` forwards it and relays
the response, splicing large bodies in the kernel (`splice_pipes`). The fast path never retries; it hands anything
unusual to the slow path, even mid-request. A property test checks that both paths send identical bytes.

Slow path. Each request gets a task with h11 on both sides (`slow_path`, `slow_path_upstream`). Read this path first: it
is the reference implementation. A head is checked three times. First, `header_parser` rejects what two parsers could
read differently: bare LF or CR, line folding, control bytes, repeated framing fields, Content-Length with
Transfer-Encoding, Transfer-Encoding in HTTP/1.0, look-alikes such as `content_length`, and multiple Host fields (RFC
9112 §2.2, §3.2, §5, §6.3, §11.2). Then h11 must accept the same bytes. Finally h11 serializes a new head from the
parsed fields. A rejected head closes the connection, because the start of the next request is unknown. A path maps to
one route however a server decodes it (`path_normalization`), and only trusted load balancers may set the client address
(`node.core.ingress.client_address`).

Bodies (`body_framing`) are streamed with at most one read buffered per side, which provides backpressure. Chunked
bodies are decoded strictly and re-encoded without extensions. Request trailers are forwarded if announced, response
trailers if the client accepts them (RFC 9112 §7.1.2). A truncated response resets the client connection so that it
cannot be mistaken for a complete one. A client that resets while waiting releases its target immediately
(`buffered_socket`); one that only half-closes is still served, unless the replica is silent for a few seconds.

TLS. `tls_server_socket` wraps a socket with the same interface, so both paths serve it, though without splicing.
`tls_listener` runs handshakes one at a time, each with a deadline. SNI selects the certificate from an immutable
`CertificateTable` (`sni_table`); replacing it does not affect open connections. An unknown name gets a TLS alert, and a
plaintext client gets an error page. HTTP/2 requests are translated to HTTP/1.1 (`http2`). If a service asks for it,
plaintext requests for a name with a certificate get a 308 to HTTPS, unless a trusted load balancer reports that the
client used TLS. An automatic redirect is more careful (`ProxyState.should_redirect`).

Passthrough. `tcp_passthrough` forwards a service's TCP ports, and TLS that the replica terminates; `udp_passthrough`
forwards datagrams. For TLS passthrough and ACME validation (`acme_challenges`), the ClientHello is parsed before the
handshake (`client_hello`). Trusted load balancers may send a PROXY header first (`proxy_protocol`). Published ports
belong to the gate (`node.ingress.gate`); `published_web_ports` says how the proxy shares 80 and 443 with it.

Queuing. While a service has no ready replica, up to `queue_max` requests wait (`request_queue`) for `queue_timeout_s`
each and then get a 503 with Retry-After. If every replica refuses connections, one has usually just died, so the
request waits a second for a new table. A stopped or scaled-to-zero service returns 503 immediately. Requests above a
replica's concurrency limit wait in the same queue, in order. In terms of Envoy's circuit breaking, `copy_max` is max
requests, `queue_max` is max pending requests and `RetryBudget` is max retries. Traefik's circuit breaker, which rejects
all requests for a failing service, is an option of `outlier_detection`.
During an update, a project's routes are *shut*: they have no targets, and a longer queue with a longer timeout.

Retries. A failed connect is always retried on another target. An idempotent request without a body is retried if its
connection died before the first response byte, for at most a fifth of all requests. Nothing else is safe to retry.

Holding. On the routes of a service that fails over, every response waits until a standby has the writes before it
(`holding`), on either path. So does all output of a WebSocket or TCP connection. A response is confirmed under the
`WriteHold` of the route that chose its target, and stays in flight until then, so that a drain waits for it. Only a
read may be sent twice, which it also is if the owner changes while it waits. The body of a write pauses for a
confirmation after each `upload_window`, so that other responses do not wait behind a large upload.

Draining. Before a replica stops, its node asks every live node to drain it (`cluster_drain`). Each acknowledges when
the target has left its table and again when its last request has finished, so no request fails. What outlasts the
drain, such as a WebSocket, stays open until the replica ends it. A node that shuts down drains all its replicas
together, marks each remaining response as the last on its connection and stops accepting. On an in-place restart the
listening sockets stay open (`socket_handoff`) and clients wait in the kernel's backlog.

Route rules. A `RoutePolicy` (`route_policy`) is compiled with the table. It covers access (`access_control`: addresses,
`rate_limit` with `cluster_rate_limit`, `basic_auth`, forward auth), header changes, sticky sessions and `compression`.
The fast path applies these with the same functions, including rejections and redirects. Basic auth, forward auth and
routes that match on methods or headers take the slow path.

Other modules: `server` accepts connections, `capacity` limits them per host and `client_connection_limit` per client,
`shared_state` holds what they share, `upstream_pool` keeps idle upstream connections, `mesh_tunnels` reaches other
nodes through the mesh, `byte_relay` relays bytes after a 101, `access_log` records requests from both paths, and
`workers` runs the proxy in several processes. Not supported: caching, client certificates, request buffering, CONNECT
and TRACE (405).
"""
