"""Create the cluster CA and sign node certificates. No I/O: keys, serials and times are arguments.

All keys are P-256. The CA is self-signed and valid for ten years. A node certificate is valid for 90 days, for client
and server use, and has the URI `orca://<cluster>/<node>` and any names for API clients (`api_names`). Both are
backdated five minutes for clock skew. In a rotation the old CA signs the new one (`cross_sign`), so that a node that
was offline can trust it.
"""

import hashlib
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from typing import Final

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_der_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from orca.errors import InvalidRequestError, PeerProtocolError, StoreCorruptError
from orca.model.ids import ClusterId, NodeId
from orca.model.units import WallMs

DAY_MS: Final = 86_400_000
AUTHORITY_MS: Final = 10 * 365 * DAY_MS
CERTIFICATE_MS: Final = 90 * DAY_MS
BACKDATED_MS: Final = 5 * 60_000
CSR_BYTES_MAX: Final = 4_096
_SERVES_BOTH: Final = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])


class Authority(msgspec.Struct, frozen=True, kw_only=True):
    """A CA certificate and its private key, both in DER."""

    cluster: ClusterId
    certificate: bytes
    key: bytes

    @property
    def fingerprint(self) -> str:
        """The hex SHA-256 of the certificate."""
        return fingerprint_of(self.certificate)

    def __repr__(self) -> str:
        return f"Authority(cluster={self.cluster}, fingerprint={self.fingerprint})"


def fingerprint_of(certificate: bytes) -> str:
    """Return the hex SHA-256 of a DER certificate."""
    return hashlib.sha256(certificate).hexdigest()


def key_fingerprint(key: bytes) -> str:
    """Return the hex SHA-256 of the public half of a private key (PKCS #8, DER), which identifies it in the state."""
    return hashlib.sha256(public_bytes(load_key(key).public_key())).hexdigest()


def certified_key(certificate: x509.Certificate) -> str:
    """Return the fingerprint of a certificate's key; empty if it is not an elliptic curve key."""
    public = certificate.public_key()
    return hashlib.sha256(public_bytes(public)).hexdigest() if isinstance(public, ec.EllipticCurvePublicKey) else ""


def public_bytes(key: ec.EllipticCurvePublicKey) -> bytes:
    """Encode a public key as DER."""
    return key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def encode_key(key: ec.EllipticCurvePrivateKey) -> bytes:
    """Encode a private key as unencrypted PKCS #8 DER."""
    return key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())


def load_key(key: bytes) -> ec.EllipticCurvePrivateKey:
    """Decode a P-256 private key. Raises StoreCorruptError for anything else."""
    try:
        loaded = load_der_private_key(key, None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise StoreCorruptError("a stored private key is unreadable") from error
    if not isinstance(loaded, ec.EllipticCurvePrivateKey):
        raise StoreCorruptError("a stored private key is not a P-256 key")
    return loaded


def load_certificate(certificate: bytes) -> x509.Certificate:
    """Decode a DER certificate. Raises PeerProtocolError."""
    try:
        return x509.load_der_x509_certificate(certificate)
    except ValueError as error:
        raise PeerProtocolError(f"cannot parse certificate: {error}") from error


def make_authority(cluster: ClusterId, key: bytes, *, serial: int, at_ms: WallMs) -> Authority:
    """Create a self-signed CA for `cluster`."""
    private = load_key(key)
    name = _authority_name(cluster, private.public_key())
    built = _authority_builder(name, private.public_key(), serial, at_ms).issuer_name(name).sign(private, SHA256())
    return Authority(cluster=cluster, certificate=built.public_bytes(Encoding.DER), key=key)


def cross_sign(older: Authority, newer: Authority, *, serial: int, at_ms: WallMs) -> bytes:
    """Return a certificate for the key of `newer`, signed by `older`."""
    private, issuer = load_key(older.key), load_certificate(older.certificate)
    subject = load_certificate(newer.certificate)
    public = load_key(newer.key).public_key()
    built = _authority_builder(subject.subject, public, serial, at_ms).issuer_name(issuer.subject)
    built = built.add_extension(issuer_id(issuer), critical=False)
    return built.sign(private, SHA256()).public_bytes(Encoding.DER)


def make_request(cluster: ClusterId, node: NodeId, key: bytes, names: Sequence[str] = ()) -> bytes:
    """Return a DER certificate signing request (CSR) for `node` that asks for `names`."""
    return (
        x509.CertificateSigningRequestBuilder()
        .subject_name(_node_name(node))
        .add_extension(_alternative_names(cluster, node, names), critical=False)
        .sign(load_key(key), SHA256())
        .public_bytes(Encoding.DER)
    )


def read_request(request: bytes, cluster: ClusterId, node: NodeId) -> str:
    """Validate a CSR and return its key fingerprint. Raises InvalidRequestError if it is not from `node`."""
    public = requested_key(request)
    csr = x509.load_der_x509_csr(request)
    if not csr.is_signature_valid:
        raise InvalidRequestError("the certificate request has an invalid signature; retry the join")
    if _uri_in(csr.extensions) != f"orca://{cluster}/{node}":
        raise InvalidRequestError(f"the certificate request is not for node {node} of cluster {cluster}")
    return hashlib.sha256(public_bytes(public)).hexdigest()


def requested_key(request: bytes) -> ec.EllipticCurvePublicKey:
    """Return the public key of a CSR. Raises InvalidRequestError unless it is P-256."""
    if len(request) > CSR_BYTES_MAX:
        raise InvalidRequestError(f"the certificate request has {len(request)} bytes; the limit is {CSR_BYTES_MAX}")
    try:
        public = x509.load_der_x509_csr(request).public_key()
    except (ValueError, UnsupportedAlgorithm) as error:
        raise InvalidRequestError(f"cannot parse the certificate request: {error}") from error
    if not isinstance(public, ec.EllipticCurvePublicKey) or not isinstance(public.curve, ec.SECP256R1):
        raise InvalidRequestError("the certificate request must be for a P-256 key")
    return public


def sign_request(
    authority: Authority, node: NodeId, request: bytes, *, serial: int, at_ms: WallMs, names: Sequence[str] = ()
) -> bytes:
    """Return a DER certificate for `node`, `names` and the key in `request`. Requested extensions are ignored."""
    read_request(request, authority.cluster, node)
    issuer = load_certificate(authority.certificate)
    public = requested_key(request)
    return (
        x509.CertificateBuilder()
        .subject_name(_node_name(node))
        .issuer_name(issuer.subject)
        .public_key(public)
        .serial_number(serial)
        .not_valid_before(time_of(at_ms - BACKDATED_MS))
        .not_valid_after(time_of(at_ms + CERTIFICATE_MS))
        .add_extension(_alternative_names(authority.cluster, node, names), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(usage(signs_certificates=False), critical=True)
        .add_extension(_SERVES_BOTH, critical=False)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
        .add_extension(issuer_id(issuer), critical=False)
        .sign(load_key(authority.key), SHA256())
        .public_bytes(Encoding.DER)
    )


def identity_in(certificate: x509.Certificate) -> tuple[ClusterId, NodeId] | None:
    """Return the cluster and node that a certificate names, or None."""
    scheme, _, rest = _uri_in(certificate.extensions).partition("://")
    cluster, slash, node = rest.partition("/")
    return (ClusterId(cluster), NodeId(node)) if scheme == "orca" and slash and cluster and node else None


def is_signed_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    """Return whether `issuer` is a CA and signed `certificate`. Validity periods are not checked."""
    try:
        constraints = issuer.extensions.get_extension_for_class(x509.BasicConstraints).value
        certificate.verify_directly_issued_by(issuer)
    except ValueError, TypeError, InvalidSignature, x509.ExtensionNotFound, UnsupportedAlgorithm:
        return False
    return constraints.ca


def lifetime_of(certificate: x509.Certificate) -> tuple[WallMs, WallMs]:
    """Return the start and end of the validity period."""
    begin, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    return WallMs(round(begin.timestamp() * 1000)), WallMs(round(end.timestamp() * 1000))


def show_time(at_ms: int) -> str:
    """Format a timestamp for messages."""
    return time_of(at_ms).strftime("%Y-%m-%d %H:%M:%S UTC")


def _authority_builder(
    name: x509.Name, public: ec.EllipticCurvePublicKey, serial: int, at_ms: WallMs
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .public_key(public)
        .serial_number(serial)
        .not_valid_before(time_of(at_ms - BACKDATED_MS))
        .not_valid_after(time_of(at_ms + AUTHORITY_MS))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(usage(signs_certificates=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
    )


def _authority_name(cluster: ClusterId, public: ec.EllipticCurvePublicKey) -> x509.Name:
    """Return a name that is unique per key, because two CAs of a cluster coexist during a rotation."""
    digest = x509.SubjectKeyIdentifier.from_public_key(public).digest.hex()[:16]
    return x509.Name(
        [
            x509.NameAttribute(NameOID.COMMON_NAME, f"orca {cluster}"[:64]),
            x509.NameAttribute(NameOID.SERIAL_NUMBER, digest),
        ]
    )


def _node_name(node: NodeId) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, str(node)[:64])])


def _alternative_names(cluster: ClusterId, node: NodeId, names: Sequence[str]) -> x509.SubjectAlternativeName:
    uri = x509.UniformResourceIdentifier(f"orca://{cluster}/{node}")
    return x509.SubjectAlternativeName([uri, *map(general_name, names)])


def general_name(name: str) -> x509.GeneralName:
    """Return the certificate entry for an IP address or a hostname."""
    try:
        return x509.IPAddress(ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def names_in(extensions: x509.Extensions) -> tuple[str, ...]:
    """Return the hostnames and addresses in the extensions of a certificate or CSR."""
    try:
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return ()
    return tuple(str(one.value) for one in names if isinstance(one, x509.DNSName | x509.IPAddress))


def _uri_in(extensions: x509.Extensions) -> str:
    try:
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound, ValueError:
        return ""
    uris = names.get_values_for_type(x509.UniformResourceIdentifier)
    return uris[0] if len(uris) == 1 else ""


def issuer_id(issuer: x509.Certificate) -> x509.AuthorityKeyIdentifier:
    """Return the authority key identifier for certificates signed by `issuer`."""
    identifier = issuer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier)


def usage(*, signs_certificates: bool) -> x509.KeyUsage:
    """Return the key usage of a CA or of a leaf certificate."""
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def time_of(at_ms: int) -> datetime:
    """Convert milliseconds to a datetime in whole seconds, as X.509 requires."""
    return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=at_ms // 1000)
