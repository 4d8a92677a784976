"""ACME client (RFC 8555) for publicly trusted certificates.

`jws_and_csr` has the account key, JWS requests, key authorizations and CSRs. `order_machine` is the protocol without
I/O: one sequence from the CA's directory to the certificate chain, which yields effects and receives responses. It
retries a rejected nonce (RFC 8555 §6.5), honours Retry-After, and fails with the CA's own error message. `driver` runs
it over HTTPS. `renewal_info` reads the CA's suggested renewal window (RFC 9773).

A domain is validated in one of three ways: HTTP-01 on port 80 (RFC 8555 §8.3), TLS-ALPN-01 on port 443 (RFC 8737), or
DNS-01 (RFC 8555 §8.4), which wildcards require. Serving challenge responses and scheduling renewals is left to
`node.ingress.certificates`.

Not supported: revocation, certificates for several domains, account key rollover.
"""

from node.core.acme_challenge import ChallengeResponse, ChallengeType
from node.ingress.acme.driver import AcmeClient
from node.ingress.acme.jws_and_csr import AccountKey, CertificateKey, make_account_key
from node.ingress.acme.order_machine import OrderRejectedError

__all__ = [
    "AccountKey",
    "AcmeClient",
    "CertificateKey",
    "ChallengeResponse",
    "ChallengeType",
    "OrderRejectedError",
    "Proof",
    "ProofKind",
    "RefusedOrderError",
    "make_account_key",
]
