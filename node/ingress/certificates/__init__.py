"""The TLS certificates that this node's ingress serves, and their sources.

**The ingress CA** is separate from the cluster CA: users trust it in browsers and tools, and it grants no cluster
access. The leader creates it once. Its private key is in the state, encrypted with the data key like that of the
cluster CA, so every member can sign and the Raft log reveals nothing. `orca ca show --ingress` prints its certificate.

**Leaf certificates** (`controller`). At startup each node generates an in-memory key and gets it certified for every
service domain, and for its own name and addresses (for clients without SNI). A member signs locally and needs no
quorum. A worker asks a member over the mesh (`signer`), which signs only for domains in its state and for the worker's
own names. Those are limited to a name without dots and private addresses (`ingress_ca_domains`); otherwise anyone who
can name a node could get any name certified.

**User-provided certificates** (`user_provided`, `key_pair_validation`). A service may reference secrets with its own
certificate and key. They are validated before a deploy, if they can be decrypted there, and by every node when they
change: the key must match, the names must cover the service's domains, and the certificate must be current. An invalid
or expiring certificate raises an event; the previous one is served while it is valid, then the ingress CA takes over.
Every node serves every domain and so receives the key: to keep it off workers, terminate TLS elsewhere.

**Public certificates** (`acme_orders`, `acme_certificate_loader`). If a public CA is configured, the leader orders one
for each domain that `automatic_https` has chosen or whose service has `tls = "acme"` (`node.ingress.acme`), claiming it
in the log first to prevent duplicate orders. The CA may reach any node, so all live nodes serve the challenge response
(`challenge_broadcast`, `node.proxy.acme_challenges`), or an operator's program publishes it in DNS (`dns_hook`). The
certificate and key are stored as internal secrets, which each node decrypts or fetches from a member. Renewal happens
at two thirds of the lifetime, or earlier if the CA, polled twice a day, requests it (RFC 9773). A failed domain is
retried after 2, 6, 18 minutes, up to 12 hours (`renewal_policy`). A certificate that no service needs is neither served
nor renewed, but stays until it expires.

**Timing.** A leaf is valid for a week, is served within a second of its domain's deploy, and is renewed at two thirds
of its lifetime, with jitter (`node.cluster.pki.renewal_policy`). Signing failures are retried with backoff while
existing leaves are still served, so one domain never blocks another. A removed domain's leaf is dropped. The
certificate table is swapped atomically, without affecting open connections.

**Rotation.** `orca ca rotate --ingress` replaces the CA on all nodes immediately, so clients that trust the old one
need the new one. Use it when a removed member, which knew the key, may be compromised.

Revocation is not supported: a leaf expires within days.
"""

from node.ingress.certificates.setup import Certificates

__all__ = ["Certificates"]
