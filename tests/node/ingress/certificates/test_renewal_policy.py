"""Which domains are ordered, when, and what is said of a refusal."""

from typing import Any

from consensus.state.commands import AdmitNode, ClaimOrder, PutIssuer, SettleOrder
from consensus.state.handlers.acme_orders import CLAIM_MS
from node.ingress.certificates.renewal_policy import (
    advice_on,
    due_domains,
    public_domains,
    retry_after_s,
    surplus_domains,
)
from orca.model.ids import NodeId, ServiceId
from orca.model.ingress import IngressSpec
from orca.model.spec import RouteSpec
from orca.model.units import WallMs
from tests.consensus.intent import Cluster, make_spec

NODE = NodeId("n-1")


class Served(Cluster):
    """A cluster whose services want public certificates for these domains."""

    def __init__(self, *domains: str, acme: bool = True) -> None:
        super().__init__()
        self.apply(AdmitNode(node=NODE, name="a", at_ms=WallMs(1)))
        stamp: Any = self._stamp()
        self.apply(PutIssuer(directory="https://ca.example", **stamp))
        routes = tuple(RouteSpec(domain=one) for one in domains)
        self.put(make_spec("web", routes=routes, ingress=IngressSpec(acme=acme)))

    def claim(self, domain: str) -> None:
        assert not self.apply(ClaimOrder(domain=domain, node=NODE, at_ms=WallMs(self.at_ms))).error

    def fail(self, domain: str, next_at_ms: int) -> None:
        command = SettleOrder(
            domain=domain, node=NODE, next_at_ms=WallMs(next_at_ms), failure="no", at_ms=WallMs(self.at_ms)
        )
        assert not self.apply(command).error

    def due(self, at_ms: int, busy: tuple[str, ...] = ()) -> list[str]:
        return list(due_domains(self.state, WallMs(at_ms), busy))


def test_only_who_asks_for_it_gets_a_public_certificate() -> None:
    assert public_domains(Served("Shop.Example").state) == {"shop.example": ServiceId("default/web")}
    assert not public_domains(Served("shop.example", acme=False).state)


def test_what_failed_waits_for_its_time_and_delays_nothing_else() -> None:
    cluster = Served("bad.example", "good.example")
    cluster.claim("bad.example")
    now_ms = cluster.at_ms
    assert cluster.due(now_ms) == ["good.example"]
    assert cluster.due(now_ms + CLAIM_MS) == ["good.example", "bad.example"], "whoever claimed it has died"
    cluster.fail("bad.example", now_ms + 1000)
    assert cluster.due(now_ms) == ["good.example"]
    assert cluster.due(now_ms + 1000, busy=("good.example",)) == ["bad.example"]


def test_the_order_of_a_domain_goes_with_it() -> None:
    cluster = Served("old.example")
    cluster.claim("old.example")
    assert not surplus_domains(cluster.state)
    cluster.put(make_spec("web", routes=(RouteSpec(domain="new.example"),), ingress=IngressSpec(acme=True)))
    assert surplus_domains(cluster.state) == ("old.example",)


def test_failures_are_spaced_so_that_a_ca_keeps_listening() -> None:
    """Let's Encrypt takes five failed validations of a name in an hour."""
    passed, tries = 0.0, 1
    while (passed := passed + retry_after_s(tries, 0.0, 0.0)) < 3600:
        tries += 1
    assert tries <= 5
    assert retry_after_s(50, 1.0, 0.0) < 15 * 3600
    assert retry_after_s(1, 0.5, 7200.0) == 7200, "the CA's own word counts"


def test_a_refusal_says_what_would_be_right() -> None:
    assert "port 80" in advice_on("connection")
    assert "DNS" in advice_on("caa")
    assert not advice_on("serverInternal")
