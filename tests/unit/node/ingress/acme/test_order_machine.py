"""The ACME order state machine: the sequence of requests, and the handling of responses."""

import hashlib
import json
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature
from cryptography.hazmat.primitives.hashes import SHA256

from node.cluster.pki.cluster_ca import load_key
from node.core.acme_challenge import ChallengeType
from node.ingress.acme.jws_and_csr import AccountKey, CertificateKey, from_base64url, make_account_key
from node.ingress.acme.order_machine import (
    Account,
    AcmeResponse,
    Issued,
    OrderMachine,
    OrderRejectedError,
    SendRequest,
    ServeChallenge,
    Sleep,
)
from orca.errors import PeerProtocolError

CA = "https://ca.example"
DIRECTORY = {"newNonce": f"{CA}/nonce", "newAccount": f"{CA}/account", "newOrder": f"{CA}/order", "meta": {}}
KEY = make_account_key()


def came(
    body: Any = None, status: int = 200, *, nonce: str = "n", place: str = "", retry_after: str = ""
) -> AcmeResponse:
    content = b"" if body is None else json.dumps(body).encode()
    return AcmeResponse(status=status, body=content, nonce=nonce, place=place, retry_after=retry_after)


def refused(kind: str, detail: str, status: int = 400, *, nonce: str = "n", retry_after: str = "") -> AcmeResponse:
    problem = {"type": f"urn:ietf:params:acme:error:{kind}", "detail": detail}
    return came(problem, status, nonce=nonce, retry_after=retry_after)


def order(status: str, **more: Any) -> dict[str, Any]:
    return {"status": status, "authorizations": [f"{CA}/authz/1"], "finalize": f"{CA}/finalize", **more}


def authorization(status: str, error: dict[str, str] | None = None) -> dict[str, Any]:
    challenges = [
        {"type": "tls-alpn-01", "url": f"{CA}/chall/tls", "token": "t-tls"},
        {"type": "http-01", "url": f"{CA}/chall/http", "token": "t-http", **({"error": error} if error else {})},
    ]
    return {"status": status, "identifier": {"type": "dns", "value": "shop.example"}, "challenges": challenges}


def payload(ask: SendRequest) -> Any:
    content = json.loads(ask.body)["payload"]
    return json.loads(from_base64url(content)) if content else None


def protected(ask: SendRequest) -> Any:
    return json.loads(from_base64url(json.loads(ask.body)["protected"]))


def play(answers: list[AcmeResponse], replaces: str = "", **more: Any) -> tuple[list[str], list[SendRequest]]:
    """What the flow did with `answers`, one line each, and what it asked."""
    account = Account(directory=f"{CA}/dir", key=AccountKey(KEY), contacts=("mailto:ops@shop.example",), **more)
    flow = OrderMachine(
        account, "shop.example", CertificateKey("shop.example").request(), (ChallengeType.HTTP,), replaces=replaces
    )
    lines: list[str] = []
    asked: list[SendRequest] = []
    wish = flow.step()
    while True:
        match wish:
            case SendRequest(url=url):
                lines.append(f"{'POST' if wish.body else 'GET'} {url.removeprefix(CA)}")
                asked.append(wish)
                wish = flow.step(answers.pop(0))
            case Sleep(seconds=seconds):
                lines.append(f"rest {seconds:g}")
                wish = flow.step()
            case ServeChallenge(proof=proof):
                lines.append(f"show {proof.kind.value} {proof.token} for {proof.domain}")
                wish = flow.step()
            case Issued(chain=chain):
                lines.append(f"issued {chain.decode()}")
                assert not answers, "the CA had more to say"
                return lines, asked


BEGIN = [came(DIRECTORY, nonce=""), came(None, 204), came({}, 201, place=f"{CA}/account/7")]
END = [
    came(order("ready")),
    came(order("processing")),
    came(order("valid", certificate=f"{CA}/cert")),
    AcmeResponse(status=200, body=b"the chain", nonce="n"),
]


def test_order_goes_from_the_directory_to_the_chain() -> None:
    """RFC 8555 §7.1, with a CA that takes its time."""
    lines, asked = play(
        [
            *BEGIN,
            came(order("pending"), 201, place=f"{CA}/order/1"),
            came(authorization("pending")),
            came({}),
            came(authorization("pending"), retry_after="3"),
            came(authorization("valid")),
            *END,
        ]
    )
    assert lines == [
        "GET /dir",
        "GET /nonce",
        "POST /account",
        "POST /order",
        "POST /authz/1",
        "show http-01 t-http for shop.example",
        "POST /chall/http",
        "POST /authz/1",
        "rest 3",
        "POST /authz/1",
        "POST /order/1",
        "POST /finalize",
        "POST /order/1",
        "POST /cert",
        "issued the chain",
    ]
    assert payload(asked[2]) == {"termsOfServiceAgreed": True, "contact": ["mailto:ops@shop.example"]}
    assert payload(asked[4]) is None
    assert payload(asked[5]) == {}
    assert protected(asked[2])["jwk"] == AccountKey(KEY).jwk
    assert protected(asked[3])["kid"] == f"{CA}/account/7"
    request = x509.load_der_x509_csr(from_base64url(payload(asked[9])["csr"]))
    names = request.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["shop.example"]


def test_bad_nonce_is_replaced_by_the_one_in_the_error_response() -> None:
    """RFC 8555 §6.5."""
    begin = [*BEGIN[:2], refused("badNonce", "old", nonce="fresh"), BEGIN[2]]
    _, asked = play([*begin, came(order("valid", authorizations=[], certificate=f"{CA}/cert")), *END[2:]])
    assert [one.url for one in asked[2:4]] == [f"{CA}/account"] * 2
    assert protected(asked[3])["nonce"] == "fresh"


def test_account_that_another_order_has_just_created_is_looked_up() -> None:
    begin = [*BEGIN[:2], refused("serverInternal", "Error saving account", nonce="fresh"), BEGIN[2]]
    _, asked = play([*begin, came(order("valid", authorizations=[], certificate=f"{CA}/cert")), *END[2:]])
    assert [one.url for one in asked[2:4]] == [f"{CA}/account"] * 2


def test_validated_domain_is_not_validated_again() -> None:
    lines, _ = play([*BEGIN, came(order("ready"), 201, place=f"{CA}/order/1"), came(authorization("valid")), *END])
    assert not [line for line in lines if line.startswith("show")]


def test_failure_reason_comes_from_the_ca() -> None:
    error = {"type": "urn:ietf:params:acme:error:connection", "detail": "192.0.2.1: Connection refused"}
    answers = [
        *BEGIN,
        came(order("pending"), 201, place=f"{CA}/order/1"),
        came(authorization("pending")),
        came({}),
        came(authorization("invalid", error)),
    ]
    with pytest.raises(OrderRejectedError, match=r"192\.0\.2\.1: Connection refused") as caught:
        play(answers)
    assert caught.value.kind == "connection"


def test_rate_limit_reports_its_retry_time() -> None:
    """RFC 8555 §6.6."""
    limited = refused("rateLimited", "too many certificates", 429, retry_after="7200")
    with pytest.raises(OrderRejectedError, match="too many certificates") as caught:
        play([*BEGIN, limited])
    assert (caught.value.kind, caught.value.retry_s) == ("rateLimited", 7200)


def test_non_acme_response_is_a_ca_error() -> None:
    with pytest.raises(PeerProtocolError, match="invalid ACME response"):
        play([AcmeResponse(status=200, body=b"<html>a portal</html>")])


def test_request_signatures_verify_with_the_public_key() -> None:
    """RFC 7515 §3.1, ES256."""
    _, asked = play([*BEGIN, came(order("valid", authorizations=[], certificate=f"{CA}/cert")), *END[2:]])
    sent = json.loads(asked[2].body)
    signature = from_base64url(sent["signature"])
    halves = (int.from_bytes(signature[:32], "big"), int.from_bytes(signature[32:], "big"))
    signed = f"{sent['protected']}.{sent['payload']}".encode()
    load_key(KEY).public_key().verify(encode_dss_signature(*halves), signed, ec.ECDSA(SHA256()))


def test_external_account_binding_is_used_when_the_ca_requires_it() -> None:
    """RFC 8555 §7.3.4."""
    done = [came(order("valid", authorizations=[], certificate=f"{CA}/cert")), *END[2:]]
    _, asked = play([*BEGIN, *done], key_id="mine", binding="c2VjcmV0")
    bound = payload(asked[2])["externalAccountBinding"]
    assert json.loads(from_base64url(bound["protected"])) == {"alg": "HS256", "kid": "mine", "url": f"{CA}/account"}
    assert json.loads(from_base64url(bound["payload"])) == AccountKey(KEY).jwk


def test_thumbprint_is_that_of_the_canonical_key() -> None:
    """RFC 7638 §3: members in the order of their names, no spaces."""
    key = AccountKey(KEY)
    canonical = json.dumps(key.jwk, sort_keys=True, separators=(",", ":")).encode()
    assert from_base64url(key.thumbprint) == hashlib.sha256(canonical).digest()
    assert key.authorization("token") == f"token.{key.thumbprint}"


BEGIN_WITH_ARI = [came({**DIRECTORY, "renewalInfo": f"{CA}/ari"}, nonce=""), *BEGIN[1:]]


@pytest.mark.parametrize(
    ("begin", "sent"),
    [
        (BEGIN, [None]),
        (BEGIN_WITH_ARI, ["aki.serial"]),
        ([*BEGIN_WITH_ARI, refused("alreadyReplaced", "replaced", 409)], ["aki.serial", None]),
        ([*BEGIN_WITH_ARI, refused("unauthorized", "another account", 403)], ["aki.serial", None]),
        ([*BEGIN_WITH_ARI, refused("serverInternal", "unknown serial", 500)], ["aki.serial", None]),
    ],
)
def test_renewal_names_its_predecessor_unless_the_ca_lacks_ari_or_rejects_it(
    begin: list[AcmeResponse], sent: list[str | None]
) -> None:
    """RFC 9773 §5."""
    created = [came(order("ready"), 201, place=f"{CA}/order/1"), came(authorization("valid"))]
    lines, asked = play([*begin, *created, *END], replaces="aki.serial")
    assert [payload(one).get("replaces") for one in asked if one.url == f"{CA}/order"] == sent
    assert lines[-1] == "issued the chain"


def test_rate_limited_renewal_is_not_repeated_without_its_predecessor() -> None:
    with pytest.raises(OrderRejectedError, match="too many") as caught:
        play([*BEGIN_WITH_ARI, refused("rateLimited", "too many", 429, retry_after="60")], replaces="aki.serial")
    assert caught.value.retry_s == 60
