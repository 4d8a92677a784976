"""Ordering and renewal of public certificates, and the messages for rejected orders."""

from typing import Any

from consensus.state.commands import (
    AdmitNode,
    ClaimOrder,
    EncryptedEntry,
    IssuedCertificate,
    PutDataKey,
    PutIssuer,
    SettleOrder,
)
from consensus.state.handlers.ingress.acme_orders import CLAIM_MS
from node.ingress.certificates.renewal_policy import (
    advice_on,
    due_domains,
    next_to_poll,
    public_domains,
    retry_after_s,
    surplus_domains,
)
from orca.model.ids import NodeId, ServiceId
from orca.model.secrets.references import certificate_secret
from orca.model.spec.ingress import IngressSpec
from orca.model.spec.service import RouteSpec
from orca.model.units import WallMs
from tests.support.consensus.desired_state import Cluster, make_spec

NODE = NodeId("n-1")


class Served(Cluster):
    """A cluster whose services want public certificates for these domains."""

    def __init__(self, *domains: str, acme: bool = True) -> None:
        super().__init__()
        self.apply(AdmitNode(node=NODE, name="a", at_ms=WallMs(1)))
        self.apply(PutDataKey(version=1, wrapped={NODE: b"w"}, **self._stamp()))
        stamp: Any = self._stamp()
        self.apply(PutIssuer(directory="https://ca.example", **stamp))
        self.serve(*domains, acme=acme)

    def serve(self, *domains: str, acme: bool = True) -> None:
        routes = tuple(RouteSpec(domain=one) for one in domains)
        self.put(make_spec("web", routes=routes, ingress=IngressSpec(acme=acme)))

    def claim(self, domain: str) -> None:
        assert not self.apply(ClaimOrder(domain=domain, node=NODE, at_ms=WallMs(self.at_ms))).error

    def fail(self, domain: str, next_at_ms: int) -> None:
        command = SettleOrder(
            domain=domain, node=NODE, next_at_ms=WallMs(next_at_ms), failure="no", at_ms=WallMs(self.at_ms)
        )
        assert not self.apply(command).error

    def issue(self, domain: str, next_at_ms: WallMs, until_ms: WallMs) -> None:
        self.claim(domain)
        sealed = EncryptedEntry(secret=certificate_secret(domain), key_version=1, ciphertext=bytes(40))
        issued = IssuedCertificate(sealed=sealed, issuer="CA", until_ms=until_ms)
        command = SettleOrder(domain=domain, node=NODE, next_at_ms=next_at_ms, issued=issued, at_ms=WallMs(self.at_ms))
        assert not self.apply(command).error

    def due(self, at_ms: int, busy: tuple[str, ...] = ()) -> list[str]:
        return list(due_domains(self.state, WallMs(at_ms), busy))


def test_public_certificate_is_ordered_only_for_a_service_that_has_asked() -> None:
    assert public_domains(Served("Shop.Example").state) == {"shop.example": ServiceId("default/web")}
    assert not public_domains(Served("shop.example", acme=False).state)


def test_failed_order_backs_off_without_delaying_others() -> None:
    cluster = Served("bad.example", "good.example")
    cluster.claim("bad.example")
    now_ms = cluster.at_ms
    assert cluster.due(now_ms) == ["good.example"]
    assert cluster.due(now_ms + CLAIM_MS) == ["good.example", "bad.example"], "the node that claimed it has died"
    cluster.fail("bad.example", now_ms + 1000)
    assert cluster.due(now_ms) == ["good.example"]
    assert cluster.due(now_ms + 1000, busy=("good.example",)) == ["bad.example"]


def test_order_without_a_certificate_is_dropped_with_its_domain_once_it_has_ended() -> None:
    cluster = Served("old.example")
    cluster.claim("old.example")
    cluster.serve("new.example")
    assert not surplus_domains(cluster.state, WallMs(cluster.at_ms))
    cluster.fail("old.example", cluster.at_ms + 1000)
    assert surplus_domains(cluster.state, WallMs(cluster.at_ms)) == ("old.example",)


def test_unused_certificate_is_kept_without_renewal_until_it_expires() -> None:
    cluster = Served("old.example")
    renew_ms, until_ms = WallMs(cluster.at_ms + 10**6), WallMs(cluster.at_ms + 10**7)
    cluster.issue("old.example", renew_ms, until_ms)
    assert next_to_poll(cluster.state, "", renew_ms) == "old.example"
    assert next_to_poll(cluster.state, "", until_ms) is None
    cluster.serve("new.example")
    assert cluster.due(renew_ms) == ["new.example"]
    assert next_to_poll(cluster.state, "", renew_ms) is None
    assert not surplus_domains(cluster.state, WallMs(until_ms - 1))
    assert surplus_domains(cluster.state, until_ms) == ("old.example",)
    cluster.serve("old.example")
    assert (cluster.due(renew_ms - 1), cluster.due(renew_ms)) == ([], ["old.example"])


def test_unused_certificates_never_take_the_capacity_that_a_service_needs() -> None:
    cluster = Served("late.example", "soon.example")
    now_ms = WallMs(cluster.at_ms)
    cluster.issue("late.example", now_ms, WallMs(now_ms + 10**8))
    cluster.issue("soon.example", now_ms, WallMs(now_ms + 10**7))
    cluster.serve("new.example")
    assert surplus_domains(cluster.state, now_ms, orders_max=2) == ("soon.example",)


def test_failures_are_spaced_to_stay_within_ca_rate_limits() -> None:
    """Let's Encrypt takes five failed validations of a name in an hour."""
    passed, tries = 0.0, 1
    while (passed := passed + retry_after_s(tries, 0.0, 0.0)) < 3600:
        tries += 1
    assert tries <= 5
    assert retry_after_s(50, 1.0, 0.0) < 15 * 3600
    assert retry_after_s(1, 0.5, 7200.0) == 7200, "the CA's own word counts"


def test_rejection_includes_a_remedy() -> None:
    assert "port 80" in advice_on("connection")
    assert "DNS" in advice_on("caa")
    assert not advice_on("serverInternal")
