"""Orders at a real ACME server, which is strict and refuses every sixth nonce, and at one that fails on purpose."""

import json
import ssl
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from josepy import decode_b64jose
from msgspec.structs import replace

from node.cluster.pki.cluster_ca import encode_key
from node.core.host.tls_key_loading import load_chain
from node.core.ingress.acme_challenge import ChallengeType
from node.ingress.acme.driver import OrderRejectedError, order_certificate
from node.ingress.acme.library_extensions import certificate_id
from node.ingress.acme.messages import Account, OrderCertificate
from orca.http import Response, serve_http
from tests.support.certificates import TestAuthority
from tests.support.pebble import HOST, running_pebble
from tests.support.ports import free_port

pytestmark = pytest.mark.long

KEY = encode_key(ec.generate_private_key(ec.SECP256R1()))
PREDECESSOR, _ = TestAuthority().certify("shop.example")
ENDS_THE_TEST = ("rejectedIdentifier", 400)


def order_of(account, domain="shop.example", **fields):
    return OrderCertificate(account=account, domain=domain, kinds=(ChallengeType.HTTP,), **fields)


@pytest.mark.pebble
async def test_strict_ca_issues_a_certificate_and_failures_are_reported(tmp_path):
    http_port = free_port()
    published = {}

    async def respond(request):
        return Response(body=published.get(request.segments[-1], "nothing").encode())

    async def publish(response):
        if response.domain == "good.example":
            published[response.token] = response.authorization

    with running_pebble(tmp_path, http_port=http_port, tls_port=free_port()) as pebble:
        account = Account(directory=pebble.directory, key=KEY, roots=pebble.roots)
        async with trio.open_nursery() as nursery:
            listeners = await trio.open_tcp_listeners(http_port, host=HOST)
            nursery.start_soon(trio.serve_listeners, partial(serve_http, handler=respond), listeners)

            pem = await order_certificate(order_of(account, "good.example"), publish)
            leaf, *signers = x509.load_pem_x509_certificates(pem)
            assert signers
            assert leaf.public_key() == load_pem_private_key(pem, None).public_key()
            names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            assert names.get_values_for_type(x509.DNSName) == ["good.example"]

            with pytest.raises(OrderRejectedError, match="did not match this challenge") as caught:
                await order_certificate(order_of(account, "bad.example"), publish)
            assert caught.value.kind == "unauthorized"

            wildcard = order_of(account, "*.good.example")
            with pytest.raises(OrderRejectedError, match=r"offers dns-01 for \*\.good\.example, but not http-01"):
                await order_certificate(wildcard, publish)

            with pytest.raises(
                OrderRejectedError, match=r"cannot reach the CA at localhost.*certificate verify failed"
            ):
                await order_certificate(order_of(replace(account, roots=""), "good.example"), publish)
            nursery.cancel_scope.cancel()


class FailingCa:
    """Responds to each path with its next problem, as a type and a status. `payloads` has what it was sent."""

    def __init__(self, problems, paths=("newNonce", "newAccount", "newOrder", "renewalInfo")):
        self.problems = problems
        self.payloads = {"/newAccount": [], "/newOrder": []}
        self.url = f"https://localhost:{free_port()}"
        self.directory = json.dumps({name: f"{self.url}/{name}" for name in paths}).encode()

    async def respond(self, request):
        if request.path == "/dir":
            return Response(body=self.directory)
        headers = (("replay-nonce", "bm9uY2U"), ("location", f"{self.url}/account/1"))
        if request.method == "POST":
            signed = json.loads(await request.read(2**16))
            self.payloads[request.path].append(json.loads(decode_b64jose(signed["payload"])))
        if not self.problems.get(request.path):
            return Response(headers=headers, body=b"{}")

        kind, status = self.problems[request.path].pop(0)
        problem = {"type": f"urn:ietf:params:acme:error:{kind}", "detail": f"it is {kind}"}
        if kind == "rateLimited":
            headers += (("retry-after", "7200"),)
        return Response(status=status, headers=headers, body=json.dumps(problem).encode())

    @asynccontextmanager
    async def serving(self):
        authority = TestAuthority()
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        load_chain(context, authority.chain("localhost"))
        port = int(self.url.rpartition(":")[2])
        listeners = await trio.open_ssl_over_tcp_listeners(port, context, host=HOST, https_compatible=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, partial(serve_http, handler=self.respond), listeners)
            yield Account(directory=f"{self.url}/dir", key=KEY, roots=authority.pem.decode())
            nursery.cancel_scope.cancel()

    async def reject(self, predecessor=b"", **account_fields):
        """Run an order, and return its error."""
        async with self.serving() as account:
            order = order_of(replace(account, **account_fields), predecessor=predecessor)
            with pytest.raises(OrderRejectedError) as caught:
                await order_certificate(order, publish=None)
        return caught.value

    @property
    def replaced(self):
        return [payload.get("replaces") for payload in self.payloads["/newOrder"]]


@pytest.mark.parametrize("problem", [("alreadyReplaced", 409), ("unauthorized", 403), ("serverInternal", 500)])
async def test_renewal_whose_predecessor_is_rejected_is_ordered_without_it(problem):
    ca = FailingCa({"/newOrder": [problem, ENDS_THE_TEST]})
    error = await ca.reject(PREDECESSOR)
    assert ca.replaced == [certificate_id(x509.load_pem_x509_certificate(PREDECESSOR)), None]
    assert (error.kind, error.message, error.retry_s) == ("rejectedIdentifier", "it is rejectedIdentifier", 0)


async def test_ca_without_renewal_information_is_not_told_of_a_predecessor():
    ca = FailingCa({"/newOrder": [ENDS_THE_TEST]}, paths=("newNonce", "newAccount", "newOrder"))
    await ca.reject(PREDECESSOR)
    assert ca.replaced == [None]


async def test_rate_limit_is_not_retried_and_reports_its_pause():
    ca = FailingCa({"/newOrder": [("rateLimited", 429)]})
    error = await ca.reject(PREDECESSOR)
    assert len(ca.replaced) == 1
    assert (error.kind, error.retry_s) == ("rateLimited", pytest.approx(7200, abs=5))


async def test_account_is_found_after_rejected_nonces_and_a_lost_race_and_has_its_binding():
    problems = [*[("badNonce", 400)] * 5, ("serverInternal", 500)]
    ca = FailingCa({"/newAccount": problems, "/newOrder": [ENDS_THE_TEST]})
    error = await ca.reject(contacts=("mailto:ops@shop.example",), key_id="mine", binding="c2VjcmV0")
    assert error.kind == "rejectedIdentifier"

    registration = ca.payloads["/newAccount"][-1]
    assert (registration["contact"], registration["termsOfServiceAgreed"]) == (["mailto:ops@shop.example"], True)
    binding = json.loads(decode_b64jose(registration["externalAccountBinding"]["protected"]))
    assert binding == {"alg": "HS256", "kid": "mine", "url": f"{ca.url}/newAccount"}


async def test_page_that_is_not_a_directory_is_named():
    ca = FailingCa({})
    ca.directory = b"<html>a portal</html>"
    assert (await ca.reject()).message == f"invalid ACME response from {ca.url}/dir: status 200"


async def test_ca_is_never_called_without_tls():
    ca = FailingCa({})
    ca.directory = ca.directory.replace(b"https:", b"http:")
    assert "http://localhost" in (await ca.reject()).message
    assert not ca.payloads["/newAccount"]


class UnexplainingCa(FailingCa):
    """Fails a validation as ZeroSSL does: with status 200, no reason, and a day until the next poll."""

    def __init__(self, challenge_fields):
        super().__init__({})
        self.challenge_fields = challenge_fields
        self.status = "pending"

    async def respond(self, request):
        identifier = {"type": "dns", "value": "shop.example"}
        challenge = {"type": "http-01", "url": f"{self.url}/challenge", "token": "A" * 43}
        if request.path == "/newOrder":
            body = {"status": "pending", "identifiers": [identifier], "authorizations": [f"{self.url}/authz"]}
        elif request.path == "/authz":
            body = {"status": self.status, "identifier": identifier, "challenges": [challenge | self.challenge_fields]}
        elif request.path == "/challenge":
            self.status = "invalid"
            body = challenge
        else:
            return await super().respond(request)
        await request.read(2**16)
        headers = (("replay-nonce", "bm9uY2U"), ("link", f'<{self.url}/authz>;rel="up"'), ("retry-after", "86400"))
        return Response(headers=headers, body=json.dumps(body).encode())


@pytest.mark.parametrize("challenge_fields", [{"error": {}}, {}])
async def test_validation_that_fails_without_a_reason_says_what_to_check_and_asks_for_no_pause(challenge_fields):
    async def publish(_response):
        await trio.lowlevel.checkpoint()

    async with UnexplainingCa(challenge_fields).serving() as account:
        with pytest.raises(OrderRejectedError, match=r"could not validate shop\.example.*ports 80 and 443") as caught:
            await order_certificate(order_of(account), publish)
    assert caught.value.retry_s == 0
