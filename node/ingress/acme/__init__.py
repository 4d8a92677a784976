"""Order publicly trusted certificates (RFC 8555) with the `acme` library.

The library blocks and is large, so each order or query runs in a process of its own. `driver` starts that process,
`client_process` is its program, and `messages` is what they exchange. `library_extensions` adds what the library lacks.

A domain is validated in one of three ways: HTTP-01 on port 80 (RFC 8555 §8.3), TLS-ALPN-01 on port 443 (RFC 8737), or
DNS-01 (RFC 8555 §8.4), which wildcards require. Serving challenge responses and scheduling renewals is left to
`node.ingress.certificates`.

Not supported: revocation, certificates for several domains, account key rollover.
"""
