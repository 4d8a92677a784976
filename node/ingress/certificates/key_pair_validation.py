"""Validate a user-provided certificate against its key, domains and validity period. No I/O."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from ipaddress import ip_address
from typing import Final

import msgspec
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from consensus.state.cluster import ClusterState
from node.cluster.pki.cluster_ca import lifetime_of, show_time
from node.proxy.routing.route_table import normalize_host
from node.proxy.routing.sni_table import Chain
from orca.errors import InvalidRequestError, InvalidSpecError, Problem
from orca.model.ids import SecretId
from orca.model.secrets.references import find_secret, ingress_secrets_of
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs

RSA_BITS_MIN: Final = 2048
CHAIN_MAX: Final = 10
PrivateKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey


class Pair(msgspec.Struct, frozen=True, kw_only=True):
    """A chain that is valid from `begins_ms` to `ends_ms`. `issuer` is the issuer's display name."""

    chain: Chain
    begins_ms: WallMs
    issuer: str
    ends_ms: WallMs


def domains_of(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the normalized domains of a service."""
    return tuple(dict.fromkeys(normalize_host(route.domain) for route in spec.routes if route.domain is not None))


def read_pair(certificate: bytes, key: bytes, domains: Sequence[str], now_ms: WallMs) -> Pair:
    """Parse and validate a PEM certificate chain and key for `domains`. Raises InvalidRequestError."""
    certificates, private = _read_certificates(certificate), _read_key(key)
    leaf = certificates[0]
    if _public(leaf.public_key()) != _public(private.public_key()):
        other = next(
            (n for n, one in enumerate(certificates) if _public(one.public_key()) == _public(private.public_key())), 0
        )
        hint = f"; certificate {other + 1} in the file does: put it first" if other else ""
        raise InvalidRequestError(f"the certificate for {_subject(leaf)} does not match the key{hint}")
    _check_usage(leaf)
    begins_ms, ends_ms = lifetime_of(leaf)
    if now_ms >= ends_ms:
        raise InvalidRequestError(f"the certificate for {_subject(leaf)} expired at {show_time(ends_ms)}")
    if now_ms < begins_ms:
        raise InvalidRequestError(f"the certificate for {_subject(leaf)} is not valid until {show_time(begins_ms)}")
    names = _names_of(leaf)
    missing = [domain for domain in domains if not _covers(names, domain)]
    if missing:
        raise InvalidRequestError(
            f"the certificate is for {', '.join(names[:10]) or 'no names (subjectAltName)'}, not for "
            f"{', '.join(missing[:10])}"
        )
    pem = private.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    pem += b"".join(one.public_bytes(Encoding.PEM) for one in certificates)
    chain = Chain(names=tuple(domains), pem=pem)
    return Pair(chain=chain, begins_ms=begins_ms, ends_ms=ends_ms, issuer=_signer_of(leaf))


def check_pairs(
    state: ClusterState,
    specs: Sequence[ServiceSpec],
    value_of: Callable[[SecretId], bytes | None],
    arriving: Iterable[SecretId],
    now_ms: WallMs,
) -> None:
    """Raise InvalidSpecError for an unusable certificate. Secrets that `value_of` cannot read are skipped.

    `arriving` are secrets that are not in `state` yet.
    """
    known = {*arriving}
    problems = tuple(_problems(specs, lambda one: one in known or one in state.secrets, value_of, now_ms))
    if problems:
        raise InvalidSpecError(f"{problems[0].message}; nothing was changed", problems=problems)


def _problems(
    specs: Sequence[ServiceSpec],
    exists: Callable[[SecretId], bool],
    value_of: Callable[[SecretId], bytes | None],
    now_ms: WallMs,
) -> Iterator[Problem]:
    for number, spec in enumerate(specs):
        tls = spec.ingress.tls
        if tls is None:
            continue
        ids = [find_secret(spec.project, name, exists) for name in (tls.certificate, tls.key)]
        values = [None if one is None else value_of(one) for one in ids]
        if values[0] is None or values[1] is None:
            continue
        try:
            read_pair(values[0], values[1], domains_of(spec), now_ms)
        except InvalidRequestError as error:
            yield Problem(
                key=f"services[{number}].ingress.tls",
                message=f"{spec.name}: {error.message}",
                allowed="a certificate for the service's domains, and its matching key",
            )


def secrets_in_use(state: ClusterState, spec: ServiceSpec) -> tuple[SecretId, ...] | None:
    """Return the certificate and key secrets of `spec`; None if either is missing."""
    tls = spec.ingress.tls
    assert tls is not None, "the spec has a user-provided certificate"
    found = [find_secret(spec.project, name, state.secrets.__contains__) for name in (tls.certificate, tls.key)]
    return tuple(one for one in found if one is not None) if None not in found else None


def uses(state: ClusterState, spec: ServiceSpec, secret: SecretId) -> bool:
    """Return whether `secret` belongs to the certificate of `spec`."""
    names = ingress_secrets_of(spec)
    return secret in {find_secret(spec.project, name, state.secrets.__contains__) for name in names}


def _read_certificates(text: bytes) -> list[x509.Certificate]:
    try:
        found = x509.load_pem_x509_certificates(text)
    except (ValueError, UnsupportedAlgorithm) as error:
        raise InvalidRequestError(
            "cannot parse the certificate: expected PEM, starting with -----BEGIN CERTIFICATE-----"
        ) from error
    if len(found) > CHAIN_MAX:
        raise InvalidRequestError(f"the chain has {len(found)} certificates; the limit is {CHAIN_MAX}")
    return found


def _read_key(text: bytes) -> PrivateKey:
    try:
        key = load_pem_private_key(text, None)
    except TypeError as error:
        raise InvalidRequestError("the key is protected by a passphrase; provide an unencrypted key") from error
    except (ValueError, UnsupportedAlgorithm) as error:
        raise InvalidRequestError(
            "cannot parse the key: expected PEM, starting with -----BEGIN PRIVATE KEY----- or similar"
        ) from error
    if isinstance(key, rsa.RSAPrivateKey) and key.key_size < RSA_BITS_MIN:
        raise InvalidRequestError(f"the RSA key has {key.key_size} bits; at least {RSA_BITS_MIN} are required")
    if not isinstance(key, (ec.EllipticCurvePrivateKey, rsa.RSAPrivateKey, ed25519.Ed25519PrivateKey)):
        raise InvalidRequestError("unsupported key type: use RSA, P-256, P-384 or Ed25519")
    return key


def _check_usage(leaf: x509.Certificate) -> None:
    try:
        usages = leaf.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except x509.ExtensionNotFound, ValueError:
        return
    if ExtendedKeyUsageOID.SERVER_AUTH not in usages and ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE not in usages:
        raise InvalidRequestError(f"the certificate for {_subject(leaf)} is not valid for servers (extendedKeyUsage)")


def _names_of(leaf: x509.Certificate) -> tuple[str, ...]:
    try:
        names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound, ValueError:
        return ()
    addresses = (str(one) for one in names.get_values_for_type(x509.IPAddress))
    return tuple(dict.fromkeys([name.lower() for name in names.get_values_for_type(x509.DNSName)] + [*addresses]))


def _covers(names: Sequence[str], domain: str) -> bool:
    """Return whether a certificate for `names` is valid for `domain` (RFC 6125 §6.4)."""
    try:
        return str(ip_address(domain.strip("[]"))) in names
    except ValueError:
        pass
    _, _, parent = domain.partition(".")
    return domain in names or (not domain.startswith("*.") and f"*.{parent}" in names)


def _subject(certificate: x509.Certificate) -> str:
    names = _names_of(certificate)
    return names[0] if names else certificate.subject.rfc4514_string() or "an empty subject"


def _signer_of(certificate: x509.Certificate) -> str:
    found = {one.oid: str(one.value) for one in certificate.issuer}
    return " ".join(found[kind] for kind in (NameOID.ORGANIZATION_NAME, NameOID.COMMON_NAME) if kind in found)


def _public(key: object) -> bytes:
    """Return a comparable encoding of a public key; empty for unsupported types."""
    if isinstance(key, (ec.EllipticCurvePublicKey, rsa.RSAPublicKey, ed25519.Ed25519PublicKey)):
        return key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return b""
