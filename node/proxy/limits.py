"""Size limits and timeouts of the proxy."""

from typing import Final

import msgspec

HOP: Final = 2
"""A farther replica is picked only if it has this many fewer requests in flight per step of distance."""
CLIENTS_MIN: Final = 4096
"""Concurrent clients even on a small host, because most are idle."""
WAKE_S: Final = 30.0
"""How long a request or connection waits for a service that has scaled to zero."""


class ProxyLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Proxy limits, with sizes in bytes and times in seconds.

    `head_bytes_max`: request line and headers; cookies of single sign-on can take tens of KiB.
    `target_bytes_max`: request target. `head_lines_max`: headers per request.
    `response_head_bytes_max`: status line and headers; with the added ones, HTTP/2 must still be able to relay them.
    `header_timeout_s`: from the first to the last byte of a head; bounds slowloris attacks.
    `idle_timeout_s`: between requests; above the 60 s of many clients and load balancers, so that they close first.
    `stall_timeout_s`: without progress in a body, in either direction; whole transfers have no limit.
    `connect_timeout_s`: short, because targets are at most one mesh hop away.
    `response_timeout_s`: from the last request byte to the response head.
    `continue_timeout_s`: wait for the workload's 100 Continue before sending our own.
    `tunnel_idle_timeout_s`: without traffic in either direction after a 101. A route's longer timeout raises this
    and `stall_timeout_s`.
    `upstream_idle_timeout_s`: for pooled connections; below the 5 s after which some common servers close theirs.
    `upstream_idle_max`: pooled connections per target; fewer than its concurrent clients would exhaust ports.
    `tunnels_idle_max`: the same for a target that is reached over the mesh, where each uses a stream.
    `refused_patience_s`: wait for a new table when all replicas refuse connections; longer than detecting a crash.
    `attempts_max`: targets tried per request.
    `connections_max`: concurrent clients; a node derives it from its host (`capacity`).
    `connections_per_client`: per IPv4 address or IPv6 /64, except for trusted proxies.
    `handshake_timeout_s`: from accept to the end of the TLS handshake, which takes two round trips.
    `handshakes_max`: concurrent handshakes; beyond it, the oldest is aborted.
    `linger_timeout_s`: drain input after our last byte, so that a reset cannot discard the response (RFC 9112 §9.6).
    `interim_max`: 1xx responses before the final one.
    `stop_timeout_s`: for in-flight requests at shutdown.
    """

    head_bytes_max: int = 64 * 1024
    target_bytes_max: int = 32 * 1024
    response_head_bytes_max: int = 120 * 1024
    head_lines_max: int = 100
    header_timeout_s: float = 10.0
    idle_timeout_s: float = 75.0
    stall_timeout_s: float = 120.0
    connect_timeout_s: float = 3.0
    response_timeout_s: float = 60.0
    continue_timeout_s: float = 1.0
    tunnel_idle_timeout_s: float = 3600.0
    upstream_idle_timeout_s: float = 4.0
    upstream_idle_max: int = 1024
    tunnels_idle_max: int = 64
    refused_patience_s: float = 1.0
    attempts_max: int = 3
    connections_max: int = CLIENTS_MIN
    connections_per_client: int = 1024
    handshake_timeout_s: float = 10.0
    handshakes_max: int = 512
    linger_timeout_s: float = 2.0
    interim_max: int = 16
    stop_timeout_s: float = 8.0
