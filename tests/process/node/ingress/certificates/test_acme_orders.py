"""Early renewal at the CA's request (RFC 9773)."""

import ssl
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import cast

import msgspec
import trio
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from josepy import decode_b64jose

from consensus.driver import ReplicaDriver
from consensus.state.commands import ClaimOrder, EncryptedEntry, IssuedCertificate, PutIssuer, SettleOrder
from node.core.host.tls_key_loading import load_chain
from node.core.tasks.wakeup import Wakeup
from node.ingress.acme.library_extensions import certificate_id
from node.ingress.certificates.acme_orders import CertificateOrders
from node.ingress.certificates.challenge_broadcast import ChallengeBroadcast
from node.ingress.certificates.dns_hook import DnsHook
from orca.http import Request, Response, serve_http
from orca.model.ids import RequestId
from orca.model.secrets.references import certificate_secret
from orca.model.spec.ingress import IngressSpec
from orca.model.spec.service import RouteSpec
from orca.model.units import WallMs
from tests.support.certificates import TestAuthority
from tests.support.consensus.desired_state import CountingIds, make_spec
from tests.support.node.cluster.pki.cluster import Member
from tests.support.ports import free_port

SHOP = "shop.example"
SECOND = timedelta(seconds=1)


def test_certificate_id_matches_the_rfc_example() -> None:
    """RFC 9773 §4.1."""
    signer = bytes.fromhex("69885B6B87464041E1B37B847BA0AE2CDE01C8D4")
    key, nobody, now = ec.generate_private_key(ec.SECP256R1()), x509.Name([]), datetime.now(UTC)
    built = x509.CertificateBuilder().subject_name(nobody).issuer_name(nobody).public_key(key.public_key())
    built = built.serial_number(0x87654321).not_valid_before(now).not_valid_after(now + timedelta(days=1))
    identifier = x509.AuthorityKeyIdentifier(signer, None, None)
    leaf = built.add_extension(identifier, critical=False).sign(key, SHA256())
    assert certificate_id(leaf) == "aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE"


async def test_certificate_is_ordered_at_once_when_the_ca_wants_it_and_not_before() -> None:
    member, authority = Member(), TestAuthority()
    certificate, key = authority.certify(SHOP)
    now_ms, port = member.clock.wall(), free_port()
    window = {"start": now_ms + 60_000}
    asked: list[str] = []
    ordered, new_orders = trio.open_memory_channel[dict[str, object]](1)

    async def answer(request: Request) -> Response:
        asked.append(request.path)
        if request.path == "/dir":
            paths = {"renewalInfo": "renewal", "newNonce": "nonce", "newAccount": "account", "newOrder": "order"}
            urls = {name: f"https://localhost:{port}/{path}" for name, path in paths.items()}
            return Response(body=msgspec.json.encode(urls))
        if request.path == "/order":
            await ordered.send(
                msgspec.json.decode(decode_b64jose(msgspec.json.decode(await request.read(2**16))["payload"]))
            )
            await trio.sleep_forever()
        if request.path in {"/nonce", "/account"}:
            return Response(headers=(("replay-nonce", "bm9uY2U"), ("location", "https://ca.test/1")), body=b"{}")
        start = datetime.fromtimestamp(window["start"] / 1000, UTC)
        return Response(body=msgspec.json.encode({"suggestedWindow": {"start": start, "end": start + SECOND}}))

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_chain(context, authority.chain("localhost"))
    orders = CertificateOrders(
        cast("ReplicaDriver", member.replica),
        member.data_keys,
        cast("ChallengeBroadcast", None),
        DnsHook(()),
        member.clock,
        CountingIds(),
        tell=lambda *_, **__: None,
        decided=Wakeup(),
    )
    async with trio.open_nursery() as nursery:
        listeners = await trio.open_ssl_over_tcp_listeners(port, context, host="127.0.0.1", https_compatible=True)
        nursery.start_soon(trio.serve_listeners, partial(serve_http, handler=answer), listeners)
        secret = certificate_secret(SHOP)
        key_version, ciphertext = member.data_keys.seal(secret, key + certificate)
        issued = IssuedCertificate(
            sealed=EncryptedEntry(secret=secret, key_version=key_version, ciphertext=ciphertext),
            issuer="CA",
            until_ms=WallMs(now_ms + 10**9),
        )
        node, later_ms = member.data_keys.node, WallMs(now_ms + 10**8)
        for command in (
            PutIssuer(
                request_id=RequestId("issuer"),
                at_ms=now_ms,
                actor="ann",
                directory=f"https://localhost:{port}/dir",
                roots=authority.pem.decode(),
            ),
            ClaimOrder(domain=SHOP, node=node, at_ms=now_ms),
            SettleOrder(domain=SHOP, node=node, at_ms=now_ms, next_at_ms=later_ms, issued=issued),
        ):
            assert not (await member.replica.propose(command)).error
        member.state_machine.put(make_spec("shop", routes=(RouteSpec(domain=SHOP),), ingress=IngressSpec(acme=True)))
        assert await orders.check_renewal_info("") == SHOP
        assert asked == ["/dir", f"/renewal/{certificate_id(x509.load_pem_x509_certificate(certificate))}"]
        assert member.state.orders[SHOP].next_at_ms == later_ms
        window["start"] = now_ms - 2000
        await orders.check_renewal_info(SHOP)
        assert member.state.orders[SHOP].next_at_ms == now_ms
        nursery.start_soon(orders.run)
        with trio.fail_after(30):
            assert (await new_orders.receive())["replaces"] == asked[1].removeprefix("/renewal/")
        nursery.cancel_scope.cancel()
