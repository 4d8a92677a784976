"""Orders at a real ACME server, which is strict and refuses every sixth nonce."""

from functools import partial
from pathlib import Path

import pytest
import trio
from cryptography import x509

from node.ingress.acme import (
    AccountKey,
    AcmeClient,
    CertificateKey,
    ChallengeResponse,
    ChallengeType,
    OrderRejectedError,
    make_account_key,
)
from node.ingress.acme.order_machine import Account
from orca.errors import NotAvailableError
from orca.http import Request, Response, serve_http
from tests.support.pebble import HOST, running_pebble
from tests.support.ports import free_port


@pytest.mark.pebble
async def test_strict_ca_issues_a_certificate_and_failures_are_reported(tmp_path: Path) -> None:
    http_port = free_port()
    shown: dict[str, str] = {}

    async def answer(request: Request) -> Response:
        return Response(body=shown.get(request.segments[-1], "nothing").encode())

    async def show(proof: ChallengeResponse) -> None:
        if proof.domain == "good.example":
            shown[proof.token] = proof.authorization

    with running_pebble(tmp_path, http_port=http_port, tls_port=free_port()) as pebble:
        account = Account(directory=pebble.directory, key=AccountKey(make_account_key()))
        client = AcmeClient(account, pebble.roots)
        key = CertificateKey("good.example")
        async with trio.open_nursery() as nursery:
            listeners = await trio.open_tcp_listeners(http_port, host=HOST)
            nursery.start_soon(trio.serve_listeners, partial(serve_http, handler=answer), listeners)
            chain = await client.order("good.example", key.request(), (ChallengeType.HTTP,), show)
            leaf, *signers = x509.load_pem_x509_certificates(chain)
            assert signers
            names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            assert names.get_values_for_type(x509.DNSName) == ["good.example"]
            request = CertificateKey("bad.example").request()
            with pytest.raises(OrderRejectedError, match="did not match this challenge") as caught:
                await client.order("bad.example", request, (ChallengeType.HTTP,), show)
            assert caught.value.kind == "unauthorized"
            with pytest.raises(NotAvailableError, match="certificate verify failed"):
                await AcmeClient(account).order("good.example", key.request(), (ChallengeType.HTTP,), show)
            nursery.cancel_scope.cancel()
