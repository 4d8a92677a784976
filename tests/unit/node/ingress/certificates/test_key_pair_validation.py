"""Validation of user-provided certificates and keys."""

from datetime import timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa, x25519
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, NoEncryption, PrivateFormat

from consensus.state.cluster import ClusterState
from node.cluster.pki.cluster_ca import lifetime_of
from node.core.clock.real_clock import SystemClock
from node.ingress.certificates.key_pair_validation import check_pairs, read_pair
from orca.errors import InvalidRequestError, InvalidSpecError
from orca.model.ids import SecretId
from orca.model.spec.ingress import IngressSpec, TlsSpec
from orca.model.spec.service import RouteSpec
from orca.model.units import WallMs
from tests.support.certificates import TestAuthority, pem_of_key
from tests.support.consensus.desired_state import make_spec

AUTHORITY = TestAuthority()
CLOCK = SystemClock()


def refusal(certificate: bytes, key: bytes, *domains: str, after_ms: int = 0) -> str:
    with pytest.raises(InvalidRequestError) as refused:
        read_pair(certificate, key, domains or ("a.example",), WallMs(CLOCK.wall() + after_ms))
    return refused.value.message


@pytest.mark.parametrize("key", [None, rsa.generate_private_key(65537, 2048), ec.generate_private_key(ec.SECP384R1())])
def test_valid_key_pair_is_served_only_for_the_domains_of_its_service(
    key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | None,
) -> None:
    certificate, private = AUTHORITY.certify("a.example", "*.b.example", "other.example", key=key)
    domains = ("a.example", "x.b.example", "*.b.example")
    pair = read_pair(certificate + AUTHORITY.pem, private, domains, CLOCK.wall())
    assert pair.chain.names == ("a.example", "x.b.example", "*.b.example")
    assert pair.chain.pem.count(b"BEGIN CERTIFICATE") == 2
    assert pair.chain.pem.startswith(b"-----BEGIN PRIVATE KEY")
    assert pair.ends_ms == lifetime_of(x509.load_pem_x509_certificate(certificate))[1]


def test_mismatched_certificate_is_reported() -> None:
    certificate, key = AUTHORITY.certify("a.example")
    other = pem_of_key(ec.generate_private_key(ec.SECP256R1()))
    assert refusal(certificate, other) == "the certificate for a.example does not match the key"
    assert "certificate 2 in the file" in refusal(AUTHORITY.pem + certificate, key)
    assert refusal(certificate, key, "a.example", "b.example") == (
        "the certificate is for a.example, not for b.example"
    )
    assert "not for *.example" in refusal(certificate, key, "*.example")
    wildcard, its_key = AUTHORITY.certify("*.b.example")
    assert "not for b.example, x.y.b.example" in refusal(wildcard, its_key, "b.example", "c.b.example", "x.y.b.example")


def test_validity_period_is_checked() -> None:
    certificate, key = AUTHORITY.certify("a.example", ends=timedelta(hours=1))
    assert "expired at 20" in refusal(certificate, key, after_ms=3 * 3_600_000)
    later, its_key = AUTHORITY.certify("a.example", begins=timedelta(hours=2))
    assert "not valid until 20" in refusal(later, its_key)


def test_invalid_pem_or_unsupported_key_is_reported() -> None:
    certificate, key = AUTHORITY.certify("a.example")
    for nothing in (b"", b"\xff", b"hello", key):
        assert "cannot parse the certificate" in refusal(nothing, key)
    for nothing in (b"", b"\xff", certificate):
        assert "cannot parse the key" in refusal(certificate, nothing)
    made = ec.generate_private_key(ec.SECP256R1())
    locked = made.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"x"))
    assert "passphrase" in refusal(certificate, locked)
    small = rsa.generate_private_key(65537, 1024)
    assert "1024 bits" in refusal(certificate, pem_of_key(small))
    odd = x25519.X25519PrivateKey.generate().private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    assert "unsupported key type" in refusal(certificate, odd)
    assert "the limit is 10" in refusal(certificate * 11, key)


def test_name_only_in_the_subject_is_ignored() -> None:
    """RFC 6125: clients look at subjectAltName and nothing else."""
    key = ec.generate_private_key(ec.SECP256R1())
    certificate, _ = AUTHORITY.certify("b.example", key=key)
    parsed = x509.load_pem_x509_certificate(certificate)
    built = x509.CertificateBuilder().subject_name(AUTHORITY.name).issuer_name(AUTHORITY.name)
    built = built.public_key(key.public_key()).serial_number(1)
    built = built.not_valid_before(parsed.not_valid_before_utc).not_valid_after(parsed.not_valid_after_utc)
    from cryptography.hazmat.primitives.hashes import SHA256

    bare = built.sign(AUTHORITY.key, SHA256()).public_bytes(Encoding.PEM)
    assert "no names (subjectAltName)" in refusal(bare, pem_of_key(key))


def test_deploy_reports_certificate_problems_by_service_and_skips_unreadable_ones() -> None:
    certificate, key = AUTHORITY.certify("a.example")
    tls = IngressSpec(tls=TlsSpec(certificate="crt", key="key"))
    good = make_spec("web", routes=(RouteSpec(domain="a.example"),), ingress=tls)
    bad = make_spec("other", routes=(RouteSpec(domain="b.example"),), ingress=tls)
    values = {SecretId("default/crt"): certificate, SecretId("/key"): key}
    check_pairs(ClusterState(), (good, make_spec("plain")), values.get, values, CLOCK.wall())
    check_pairs(ClusterState(), (bad,), lambda _: None, values, CLOCK.wall())
    with pytest.raises(InvalidSpecError, match=r"other: the certificate is for a\.example, not for b") as refused:
        check_pairs(ClusterState(), (good, bad), values.get, values, CLOCK.wall())
    assert [problem.key for problem in refused.value.problems] == ["services[1].ingress.tls"]
