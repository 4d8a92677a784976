"""Sign ACME requests with the account key, and build certificate signing requests. No I/O."""

import hashlib
import hmac
from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import Any, Final

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from node.cluster.pki.cluster_ca import encode_key, load_key

_COORDINATE_BYTES: Final = 32


def base64url(content: bytes) -> str:
    """Encode as unpadded base64url (RFC 4648 §5), as JOSE requires."""
    return urlsafe_b64encode(content).rstrip(b"=").decode("ascii")


def from_base64url(text: str) -> bytes:
    """Decode unpadded base64url. Raises ValueError."""
    return urlsafe_b64decode(text + "=" * (-len(text) % 4))


def make_account_key() -> bytes:
    """Generate a P-256 key (PKCS #8, DER)."""
    return encode_key(ec.generate_private_key(ec.SECP256R1()))


class AccountKey:
    """An ACME account key. `key` is a P-256 key (PKCS #8, DER)."""

    def __init__(self, key: bytes) -> None:
        self._private = load_key(key)
        numbers = self._private.public_key().public_numbers()
        x, y = (base64url(one.to_bytes(_COORDINATE_BYTES, "big")) for one in (numbers.x, numbers.y))
        self.jwk = {"crv": "P-256", "kty": "EC", "x": x, "y": y}
        """The public key, with its members in the order in which RFC 7638 hashes them."""

    @property
    def thumbprint(self) -> str:
        """The JWK thumbprint (RFC 7638)."""
        return base64url(hashlib.sha256(msgspec.json.encode(self.jwk)).digest())

    def authorization(self, token: str) -> str:
        """Return the key authorization for a challenge token (RFC 8555 §8.1)."""
        return f"{token}.{self.thumbprint}"

    def sign(self, url: str, payload: Any, *, nonce: str, account: str) -> bytes:
        """Return the JWS body of a request to `url` (RFC 8555 §6.2). A `payload` of None means POST-as-GET.

        `account` is the account URL; without one, the public key is embedded instead.
        """
        who = {"kid": account} if account else {"jwk": self.jwk}
        protected = base64url(msgspec.json.encode({"alg": "ES256", "nonce": nonce, "url": url, **who}))
        content = "" if payload is None else base64url(msgspec.json.encode(payload))
        r, s = decode_dss_signature(self._private.sign(f"{protected}.{content}".encode(), ec.ECDSA(SHA256())))
        signature = r.to_bytes(_COORDINATE_BYTES, "big") + s.to_bytes(_COORDINATE_BYTES, "big")
        return msgspec.json.encode({"protected": protected, "payload": content, "signature": base64url(signature)})

    def bind(self, url: str, key_id: str, key: str) -> dict[str, str]:
        """Return the external account binding (RFC 8555 §7.3.4). `key` is in base64url."""
        protected = base64url(msgspec.json.encode({"alg": "HS256", "kid": key_id, "url": url}))
        content = base64url(msgspec.json.encode(self.jwk))
        signature = hmac.digest(from_base64url(key), f"{protected}.{content}".encode(), "sha256")
        return {"protected": protected, "payload": content, "signature": base64url(signature)}


class CertificateKey:
    """A new key for the certificate of one domain."""

    def __init__(self, domain: str) -> None:
        self._private = ec.generate_private_key(ec.SECP256R1())
        self._domain = domain

    @property
    def pem(self) -> bytes:
        """The private key in PEM."""
        return self._private.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())

    def request(self) -> bytes:
        """Return a CSR for the domain (PKCS #10, DER)."""
        names = x509.SubjectAlternativeName([x509.DNSName(self._domain)])
        built = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
        return built.add_extension(names, critical=False).sign(self._private, SHA256()).public_bytes(Encoding.DER)
