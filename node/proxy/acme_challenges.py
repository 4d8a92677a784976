"""Serve ACME challenge responses: a file for HTTP-01, or a certificate for TLS-ALPN-01."""

import hashlib
import ssl
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from node.core.host.tls_key_loading import load_chain
from node.core.ingress.acme_challenge import ChallengeResponse, ChallengeType
from orca.model.units import Instant

FILE_PATH: Final = "/.well-known/acme-challenge/"
"""RFC 8555 §8.3."""
PROTOCOL: Final = "acme-tls/1"
"""The ALPN protocol that only a validating CA requests (RFC 8737 §3)."""
CHALLENGE_LIFETIME_S: Final = 600.0
"""Lifetime of a challenge response; longer than an order can take."""
CHALLENGES_MAX: Final = 1_000
_ACME_IDENTIFIER: Final = x509.ObjectIdentifier("1.3.6.1.5.5.7.1.31")
_OCTETS: Final = b"\x04\x20"
"""The DER header of a 32-byte OCTET STRING."""


class AcmeChallenges:
    """Challenge responses by kind and by token or domain, each served for ten minutes. `now` returns the time."""

    def __init__(self, now: Callable[[], Instant]) -> None:
        self._now = now
        self._shown: dict[tuple[ChallengeType, str], tuple[ChallengeResponse, Instant]] = {}
        self.on_added: Callable[[ChallengeResponse], None] = lambda _: None
        """Called for each new challenge response, to pass it on to proxy workers."""

    def add(self, proof: ChallengeResponse) -> None:
        """Start serving `proof`, evicting the oldest if there are too many."""
        now = self._now()
        for key in [key for key, (_, until) in self._shown.items() if until <= now]:
            del self._shown[key]
        if len(self._shown) >= CHALLENGES_MAX:
            del self._shown[next(iter(self._shown))]
        place = proof.token if proof.kind is ChallengeType.HTTP else proof.domain
        self._shown[proof.kind, place] = (proof, Instant(now + CHALLENGE_LIFETIME_S))
        self.on_added(proof)

    def all(self) -> list[ChallengeResponse]:
        """Return all stored challenge responses."""
        return [proof for proof, _ in self._shown.values()]

    @property
    def is_empty(self) -> bool:
        """Whether no challenge is pending."""
        return not self._shown

    def file(self, path: str) -> bytes | None:
        """Return the HTTP-01 response for `path`, or None if it is not one of this node's challenges."""
        if not self._shown or not path.startswith(FILE_PATH):
            return None
        found = self._shown.get((ChallengeType.HTTP, path[len(FILE_PATH) :]))
        return None if found is None else found[0].authorization.encode("ascii")

    def context(self, name: str) -> ssl.SSLContext | None:
        """Return the TLS-ALPN-01 context for `name` (RFC 8737 §3), or None without such a challenge."""
        found = self._shown.get((ChallengeType.TLS, name))
        if found is None:
            return None
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.set_alpn_protocols([PROTOCOL])
        load_chain(context, _challenge_chain(found[0]))
        return context


def _challenge_chain(proof: ChallengeResponse) -> bytes:
    """Create the key and self-signed certificate that carry the challenge response."""
    key = ec.generate_private_key(ec.SECP256R1())
    nobody = x509.Name([])
    now = datetime.now(UTC)
    digest = hashlib.sha256(proof.authorization.encode("ascii")).digest()
    built = x509.CertificateBuilder().subject_name(nobody).issuer_name(nobody).public_key(key.public_key())
    built = built.serial_number(x509.random_serial_number())
    built = built.not_valid_before(now - timedelta(hours=1)).not_valid_after(now + timedelta(days=1))
    built = built.add_extension(x509.SubjectAlternativeName([x509.DNSName(proof.domain)]), critical=True)
    built = built.add_extension(x509.UnrecognizedExtension(_ACME_IDENTIFIER, _OCTETS + digest), critical=True)
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return private + built.sign(key, SHA256()).public_bytes(Encoding.PEM)
