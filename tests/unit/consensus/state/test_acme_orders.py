"""ACME orders in the cluster state: claimed by one node at a time, stored and removed with their certificate."""

from typing import Any

from consensus.state.cluster import Outcome
from consensus.state.commands import (
    AdmitNode,
    ClaimOrder,
    DeleteSecrets,
    DropOrders,
    EncryptedEntry,
    IssuedCertificate,
    OrderNow,
    PutDataKey,
    PutIssuer,
    PutSecrets,
    SettleOrder,
)
from consensus.state.handlers.ingress.acme_orders import CLAIM_MS
from consensus.state.records.acme_orders import OrderRecord
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from orca.model.ids import NodeId, SecretId
from orca.model.secrets.references import certificate_secret
from orca.model.units import WallMs
from tests.support.consensus.desired_state import Cluster

N1, N2 = NodeId("n-1"), NodeId("n-2")
SHOP = "shop.example"


class Ordering(Cluster):
    """A cluster of two nodes that has a CA to ask."""

    def __init__(self) -> None:
        super().__init__()
        for node in (N1, N2):
            self.apply(AdmitNode(node=node, name=node, at_ms=WallMs(1)))
        self.apply(PutDataKey(version=1, wrapped={N1: b"w"}, **self._stamp()))
        assert not self.ask("https://ca.example/dir").error

    def ask(self, directory: str, **fields: Any) -> Outcome:
        return self.apply(PutIssuer(directory=directory, **fields, **self._stamp()))

    def claim(self, node: NodeId = N1, domain: str = SHOP) -> str:
        return self.apply(ClaimOrder(domain=domain, node=node, at_ms=WallMs(self.at_ms))).error

    def settle(self, node: NodeId = N1, *, failure: str = "", secret: SecretId = certificate_secret(SHOP)) -> str:
        sealed = EncryptedEntry(secret=secret, key_version=1, ciphertext=bytes(40))
        issued = None if failure else IssuedCertificate(sealed=sealed, issuer="CA 1", until_ms=WallMs(9_000))
        command = SettleOrder(
            domain=SHOP, node=node, next_at_ms=WallMs(5_000), issued=issued, failure=failure, at_ms=WallMs(self.at_ms)
        )
        return self.apply(command).error

    def order(self) -> OrderRecord:
        return self.state.orders[SHOP]


def test_one_node_orders_at_a_time_until_its_claim_expires() -> None:
    cluster = Ordering()
    assert not cluster.claim(N1)
    assert cluster.claim(N2) == "conflict"
    assert not cluster.claim(N2, "www.example"), "another domain waits for nobody"
    cluster.at_ms += CLAIM_MS
    assert not cluster.claim(N2)
    assert cluster.settle(N1) == "conflict", "it lost its claim"
    assert not cluster.settle(N2)


def test_certificate_and_order_are_stored_and_removed_atomically() -> None:
    cluster = Ordering()
    cluster.claim()
    assert cluster.settle(secret=SecretId("shop/db")) == "invalid_request"
    assert not cluster.settle()
    assert (cluster.order().issuer, cluster.order().until_ms, cluster.order().claim) == ("CA 1", 9_000, None)
    assert certificate_secret(SHOP) in cluster.state.secrets
    assert decode_snapshot(encode_snapshot(cluster.state)) == cluster.state
    cluster.apply(DropOrders(domains=(SHOP,), at_ms=WallMs(cluster.at_ms)))
    assert not cluster.state.orders
    assert not cluster.state.secrets


def test_failures_are_counted_and_keep_the_existing_certificate() -> None:
    cluster = Ordering()
    cluster.claim()
    cluster.settle()
    for _ in range(2):
        cluster.claim()
        assert not cluster.settle(failure="port 80 is closed")
    assert (cluster.order().failures, cluster.order().failure) == (2, "port 80 is closed")
    assert cluster.order().until_ms == 9_000
    assert not cluster.apply(OrderNow(domain=SHOP, **cluster._stamp())).error
    assert cluster.order().next_at_ms <= cluster.at_ms
    assert cluster.apply(OrderNow(domain="other.example", **cluster._stamp())).error == "not_found"


def test_no_order_without_a_ca_and_a_changed_ca_reissues() -> None:
    cluster = Ordering()
    cluster.claim()
    cluster.settle()
    cluster.ask("https://ca.example/dir", contacts=("mailto:ops@shop.example",))
    assert cluster.order().next_at_ms == 5_000
    cluster.ask("https://other.example/dir")
    assert cluster.order().next_at_ms <= cluster.at_ms
    cluster.ask("")
    assert cluster.state.issuer is None
    assert cluster.claim() == "conflict"
    assert cluster.order().until_ms == 9_000, "what there is is shown on"


def test_acme_account_key_cannot_be_deleted() -> None:
    cluster = Ordering()
    secret = SecretId("/binding")
    assert cluster.ask("https://ca.example/dir", binding_secret=secret).error == "not_found"
    sealed = EncryptedEntry(secret=secret, key_version=1, ciphertext=bytes(40))
    cluster.apply(PutSecrets(entries=(sealed,), **cluster._stamp()))
    assert not cluster.ask("https://ca.example/dir", binding_secret=secret).error
    assert cluster.apply(DeleteSecrets(secrets=(secret,), **cluster._stamp())).error == "conflict"
